# The servers to which uploads.mjs uploads. The tasks run this machine's Python and Node.js.
x-task: &task
  image: swarm/test
  volumes: ["/:/host:ro"]
  environment: {PYTHON: "${PYTHON}", GUNICORN_CMD_ARGS: "--bind :80 --chdir ${TESTS} --worker-tmp-dir /dev/shm"}
  stop_grace_period: 1s
services:
  gunicorn:
    <<: *task
    command: [chroot, /host, "${GUNICORN}", refusing_app]
    volumes: &with-shm ["/:/host:ro", {type: tmpfs, target: /host/dev/shm}]
    deploy:
      labels: {swarm.route: gunicorn.test, swarm.route.port: 80}
  gthread:
    <<: *task
    command: [chroot, /host, "${GUNICORN}", --threads=4, refusing_app]
    volumes: *with-shm
    deploy:
      labels: {swarm.route: gthread.test, swarm.route.port: 80}
  early:
    <<: *task
    command: [chroot, /host, "${NODE}", "${TESTS}/early-server.mjs"]
    deploy:
      labels:
        traefik.http.services.http1.loadbalancer.server.port: 80
        traefik.http.services.http2.loadbalancer.server.port: 81
        traefik.http.services.http2.loadbalancer.server.scheme: h2c

        traefik.http.routers.http1.rule: Host(`http1.test`)
        traefik.http.routers.http1.service: http1

        traefik.http.routers.http2.rule: Host(`http2.test`)
        traefik.http.routers.http2.service: http2

        traefik.http.routers.small.rule: Host(`small.test`)
        traefik.http.routers.small.service: http1
        traefik.http.routers.small.middlewares: small
        traefik.http.middlewares.small.buffering.maxrequestbodybytes: 100

        traefik.http.routers.password.rule: Host(`private.test`)
        traefik.http.routers.password.service: http1
        traefik.http.routers.password.middlewares: password
        traefik.http.middlewares.password.basicauth.users: "user:{SHA}5en6G6MezRroT3XKqkdPOmY/BfQ="

        traefik.http.routers.moved.rule: Host(`moved.test`)
        traefik.http.routers.moved.service: http1
        traefik.http.routers.moved.middlewares: moved
        traefik.http.middlewares.moved.redirectregex.regex: moved
        traefik.http.middlewares.moved.redirectregex.replacement: http1

        traefik.http.routers.errors.rule: Host(`page.test`)
        traefik.http.routers.errors.service: http1
        traefik.http.routers.errors.middlewares: errors
        traefik.http.middlewares.errors.errors.status: 400-599
        traefik.http.middlewares.errors.errors.service: http1
        traefik.http.middlewares.errors.errors.query: /
