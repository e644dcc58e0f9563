# shellcheck shell=sh
# Prints its process ID, and becomes the client of the database that $0 names. It logs in by the variables of the official images.
echo "$$"
value() { [ -n "$1" ] || [ -z "$2" ] || exec cat "$2"; printf %s "$1"; }
case $0 in
postgres)
  user=$(value "$POSTGRES_USER" "$POSTGRES_USER_FILE")
  name=$(value "$POSTGRES_DB" "$POSTGRES_DB_FILE")
  PGPASSWORD=$(value "${PGPASSWORD:-$POSTGRES_PASSWORD}" "$POSTGRES_PASSWORD_FILE")
  export PGPASSWORD
  exec psql --username="${user:-postgres}" ${name:+"--dbname=$name"}
  ;;
mysql)
  name=$(value "${MARIADB_DATABASE:-$MYSQL_DATABASE}" "${MARIADB_DATABASE_FILE:-$MYSQL_DATABASE_FILE}")
  MYSQL_PWD=$(value "${MARIADB_ROOT_PASSWORD:-$MYSQL_ROOT_PASSWORD}" "${MARIADB_ROOT_PASSWORD_FILE:-$MYSQL_ROOT_PASSWORD_FILE}")
  export MYSQL_PWD
  exec "$(command -v mariadb || echo mysql)" --user=root ${name:+"--database=$name"}
  ;;
redis)
  password=$(value "$REDIS_PASSWORD" "$REDIS_PASSWORD_FILE")
  [ -z "$password" ] || export REDISCLI_AUTH="$password"
  exec redis-cli
  ;;
esac
