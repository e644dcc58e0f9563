# Servers that listen only on the address of their host name. `one` and `two` choose different networks, so that one of them
# differs from the default, which depends on the networks' IDs.
x-server: &server
  image: swarm/test
  stop_signal: SIGKILL
  command: [sh, -c, 'grep -c $$HOSTNAME /etc/hosts >/www/index.html; exec httpd -f -p $$(hostname -i):80 -h /www']
  networks: [a, b, c]
x-placement: &placement
  constraints: [node.hostname==host-1]
services:
  plain:
    <<: *server
    ports: ["8080:80"]
    deploy:
      replicas: 3
      placement: *placement
      labels: {swarm.route: "http://plain.test"}
  one:
    <<: *server
    hostname: one.example.test
    ports: ["8081:80"]
    deploy:
      placement: *placement
      labels: {swarm.route: "http://one.test", traefik.docker.network: site_b}
  two:
    <<: *server
    ports: ["8082:80"]
    deploy:
      placement: *placement
      labels: {swarm.route: "http://two.test", traefik.docker.network: site_c}
  direct:
    <<: *server
    ports: ["8083:80", {target: 80, published: 8084, mode: host}]
    deploy:
      placement: *placement
      labels: {swarm.route: "http://direct.test"}
networks:
  a: {internal: true}
  b: {}
  c: {enable_ipv6: true}
