# The stack that pages assume if they do not show one.
services:
  web:
    image: nginx
    deploy:
      replicas: 2
      labels: {swarm.route: shop.example.com, swarm.route.port: 80}
  db:
    image: postgres:17
    environment: {POSTGRES_PASSWORD: example}
    volumes: ["db:/var/lib/postgresql/data"]
    deploy:
      labels: {swarm.probe.readiness: "tcp://:5432"}
volumes:
  db:
