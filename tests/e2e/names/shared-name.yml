# Deployed as several stacks, whose services `cache` all join the network `proxy`.
x-service: &service
  image: swarm/test
  stop_signal: SIGKILL
  networks: [default, proxy]
services:
  app:
    <<: *service
    command: sleep inf
  cache:
    <<: *service
    command: [sh, -c, 'echo $$WHO >/www/index.html; exec httpd -f -h /www']
    environment: {WHO: "{{.Service.Name}}"}
    hostname: store
networks:
  proxy: {external: true}
