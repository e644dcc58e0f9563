# The service db of docs/examples/postgres without its schema. A test keeps the two equal.
"NAME":
  image: postgres:17-alpine
  environment:
    POSTGRES_USER: app
    POSTGRES_DB: app
    POSTGRES_PASSWORD_FILE: /run/secrets/NAME-password
  secrets: [NAME-password]
  volumes:
    - NAME-data:/var/lib/postgresql/data
  stop_grace_period: 1m
  healthcheck:
    test: [CMD, pg_isready, --host, 127.0.0.1, --username, app]
    interval: 3s
    start_period: 5m
