# The service redis of docs/examples/flask-redis. A test keeps the two equal.
"NAME":
  image: redis:7-alpine
  command: [redis-server, --appendonly, "yes"]
  volumes:
    - NAME-data:/data
  deploy:
    labels:
      swarm.probe.readiness: tcp://:6379
      swarm.probe.readiness.interval: 2s
