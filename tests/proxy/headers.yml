# The routes that headers.mjs requests through both proxies. The task runs this machine's Node.js.
networks:
  default: {attachable: true}
services:
  echo:
    image: swarm/test
    command: [chroot, /host, "${NODE}", "${TESTS}/echo-server.mjs"]
    volumes: ["/:/host:ro"]
    stop_grace_period: 1s
    deploy:
      labels:
        traefik.enable: "true"
        traefik.http.services.echo.loadbalancer.server.port: 80
        traefik.http.services.sticky.loadbalancer.server.port: 80
        traefik.http.services.sticky.loadbalancer.sticky.cookie.name: task
        traefik.http.services.sticky.loadbalancer.sticky.cookie.httponly: "true"
        traefik.http.services.sticky.loadbalancer.sticky.cookie.samesite: lax

        traefik.http.routers.plain.rule: Host(`plain.test`)
        traefik.http.routers.plain.service: echo

        traefik.http.routers.strip.rule: Host(`strip.test`)
        traefik.http.routers.strip.service: echo
        traefik.http.routers.strip.middlewares: strip
        traefik.http.middlewares.strip.stripprefix.prefixes: /a

        traefik.http.routers.stripregex.rule: Host(`stripregex.test`)
        traefik.http.routers.stripregex.service: echo
        traefik.http.routers.stripregex.middlewares: stripregex
        traefik.http.middlewares.stripregex.stripprefixregex.regex: /[a-z]

        traefik.http.routers.twice.rule: Host(`twice.test`)
        traefik.http.routers.twice.service: echo
        traefik.http.routers.twice.middlewares: twice
        traefik.http.middlewares.twice.chain.middlewares: strip,stripregex

        traefik.http.routers.add.rule: Host(`add.test`)
        traefik.http.routers.add.service: echo
        traefik.http.routers.add.middlewares: add
        traefik.http.middlewares.add.addprefix.prefix: /v1

        traefik.http.routers.replace.rule: Host(`replace.test`)
        traefik.http.routers.replace.service: echo
        traefik.http.routers.replace.middlewares: replace
        traefik.http.middlewares.replace.replacepath.path: /new

        traefik.http.routers.replaceregex.rule: Host(`replaceregex.test`)
        traefik.http.routers.replaceregex.service: echo
        traefik.http.routers.replaceregex.middlewares: replaceregex
        traefik.http.middlewares.replaceregex.replacepathregex.regex: ^/a/(.*)
        traefik.http.middlewares.replaceregex.replacepathregex.replacement: /z/$$1

        traefik.http.routers.custom.rule: Host(`custom.test`)
        traefik.http.routers.custom.service: echo
        traefik.http.routers.custom.middlewares: custom
        traefik.http.middlewares.custom.headers.customrequestheaders.X-Added: "1"
        traefik.http.middlewares.custom.headers.customrequestheaders.X-Twice: ""
        traefik.http.middlewares.custom.headers.customrequestheaders.X-Forwarded-Proto: https
        traefik.http.middlewares.custom.headers.customrequestheaders.Host: inner.test
        traefik.http.middlewares.custom.headers.customresponseheaders.X-Added: "2"
        traefik.http.middlewares.custom.headers.customresponseheaders.Server: ""

        traefik.http.routers.secure.rule: Host(`secure.test`)
        traefik.http.routers.secure.service: echo
        traefik.http.routers.secure.middlewares: secure
        traefik.http.middlewares.secure.headers.stsseconds: 600
        traefik.http.middlewares.secure.headers.stsincludesubdomains: "true"
        traefik.http.middlewares.secure.headers.stspreload: "true"
        traefik.http.middlewares.secure.headers.framedeny: "true"
        traefik.http.middlewares.secure.headers.contenttypenosniff: "true"
        traefik.http.middlewares.secure.headers.browserxssfilter: "true"
        traefik.http.middlewares.secure.headers.contentsecuritypolicy: default-src 'self'
        traefik.http.middlewares.secure.headers.referrerpolicy: same-origin
        traefik.http.middlewares.secure.headers.permissionspolicy: camera=()

        traefik.http.routers.cors.rule: Host(`cors.test`)
        traefik.http.routers.cors.service: echo
        traefik.http.routers.cors.middlewares: cors
        traefik.http.middlewares.cors.headers.accesscontrolalloworiginlist: https://app.test
        traefik.http.middlewares.cors.headers.accesscontrolallowmethods: GET,PUT
        traefik.http.middlewares.cors.headers.accesscontrolallowheaders: X-A,X-B
        traefik.http.middlewares.cors.headers.accesscontrolexposeheaders: X-C
        traefik.http.middlewares.cors.headers.accesscontrolallowcredentials: "true"
        traefik.http.middlewares.cors.headers.accesscontrolmaxage: 60
        traefik.http.middlewares.cors.headers.addvaryheader: "true"

        traefik.http.routers.anyorigin.rule: Host(`anyorigin.test`)
        traefik.http.routers.anyorigin.service: echo
        traefik.http.routers.anyorigin.middlewares: anyorigin
        traefik.http.middlewares.anyorigin.headers.accesscontrolalloworiginlist: "*"

        traefik.http.routers.compress.rule: Host(`compress.test`)
        traefik.http.routers.compress.service: echo
        traefik.http.routers.compress.middlewares: compress
        traefik.http.middlewares.compress.compress: "true"

        traefik.http.routers.scheme.rule: Host(`scheme.test`)
        traefik.http.routers.scheme.service: echo
        traefik.http.routers.scheme.middlewares: scheme
        traefik.http.middlewares.scheme.redirectscheme.scheme: https
        traefik.http.middlewares.scheme.redirectscheme.permanent: "true"

        traefik.http.routers.redirect.rule: Host(`redirect.test`)
        traefik.http.routers.redirect.service: echo
        traefik.http.routers.redirect.middlewares: redirect
        traefik.http.middlewares.redirect.redirectregex.regex: (?i)^(https?)://redirect(.*)
        traefik.http.middlewares.redirect.redirectregex.replacement: $${1}://www.redirect$${2}

        traefik.http.routers.password.rule: Host(`password.test`)
        traefik.http.routers.password.service: echo
        traefik.http.routers.password.middlewares: password
        traefik.http.middlewares.password.basicauth.users: "user:{SHA}5en6G6MezRroT3XKqkdPOmY/BfQ="
        traefik.http.middlewares.password.basicauth.removeheader: "true"

        traefik.http.routers.auth.rule: Host(`auth.test`)
        traefik.http.routers.auth.service: echo
        traefik.http.routers.auth.middlewares: auth
        traefik.http.middlewares.auth.forwardauth.address: http://echo:80/verify
        traefik.http.middlewares.auth.forwardauth.trustforwardheader: "true"
        traefik.http.middlewares.auth.forwardauth.authresponseheaders: Remote-User
        traefik.http.middlewares.auth.forwardauth.addauthcookiestoresponse: session

        traefik.http.routers.allow.rule: Host(`allow.test`)
        traefik.http.routers.allow.service: echo
        traefik.http.routers.allow.middlewares: allow
        traefik.http.middlewares.allow.ipallowlist.sourcerange: 10.1.0.0/16

        traefik.http.routers.limit.rule: Host(`limit.test`)
        traefik.http.routers.limit.service: echo
        traefik.http.routers.limit.middlewares: limit
        traefik.http.middlewares.limit.ratelimit.average: 1
        traefik.http.middlewares.limit.ratelimit.period: 1h

        traefik.http.routers.errors.rule: Host(`errors.test`)
        traefik.http.routers.errors.service: echo
        traefik.http.routers.errors.middlewares: errors
        traefik.http.middlewares.errors.errors.status: 500-599
        traefik.http.middlewares.errors.errors.service: echo
        traefik.http.middlewares.errors.errors.query: /page/{status}

        traefik.http.routers.sticky.rule: Host(`sticky.test`)
        traefik.http.routers.sticky.service: sticky

        traefik.http.routers.wildcards.rule: Host(`wildcards.test`)
        traefik.http.routers.wildcards.service: echo
        traefik.http.routers.wildcards.middlewares: wildcards
        traefik.http.middlewares.wildcards.headers.accesscontrolalloworiginlist: "*"
        traefik.http.middlewares.wildcards.headers.accesscontrolallowmethods: "*"
        traefik.http.middlewares.wildcards.headers.accesscontrolallowheaders: "*"
        traefik.http.middlewares.wildcards.headers.accesscontrolexposeheaders: "*"
        traefik.http.middlewares.wildcards.headers.accesscontrolallowcredentials: "true"
