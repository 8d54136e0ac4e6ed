# Asks start.sh to return the database to the time $1 at its next start.
set -eu
sql() { echo "$1" | psql -U postgres -Atq -v ON_ERROR_STOP=1 -v time="${2:-}"; }
target=$(sql "select floor(extract(epoch from :'time'::timestamptz))" "$1")
oldest=$(ls /archive/base | head -n 1)
if [ "$target" -lt "${oldest:?the archive has no base backup}" ] || [ "$target" -gt "$(date +%s)" ]; then
	echo "Choose a time between $(date -u -d "@$oldest") and now." >&2
	exit 1
fi

# A recovery stops at the first commit after its target, so the archive must contain one.
sql 'select pg_current_xact_id()' >/dev/null
last=$(sql 'select pg_walfile_name(pg_switch_wal())')
echo "Waiting until PostgreSQL has archived $last."
until [ -e "/archive/wal/$last.gz" ]; do sleep 1; done
echo "$target" >"$PGDATA/recover-to"
echo "At its next start, the database returns to $(date -u -d "@$target")."
