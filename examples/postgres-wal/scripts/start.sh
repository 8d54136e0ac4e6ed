# Starts PostgreSQL. It first rebuilds the data directory from the archive if rewind.sh has asked for
# this, or if the directory is empty because its machine was lost.
set -eu
mkdir -p /archive/base /archive/wal
chown postgres /archive/wal
cd "$PGDATA"

# The file recover-to contains a time in seconds since 1970, or nothing for the end of the archive.
[ -e PG_VERSION ] || [ -z "$(ls /archive/wal)" ] || touch recover-to
if [ -e recover-to ]; then
	target=$(cat recover-to)
	base=
	for ended in $(ls /archive/base); do
		# Later base backups belong to the history that this recovery abandons.
		if [ "$ended" -le "${target:-$ended}" ]; then base=$ended; else rm "/archive/base/$ended"; fi
	done
	: "${base:?the archive has no base backup}"
	find . -mindepth 1 -maxdepth 1 ! -name recover-to -exec rm -r {} +
	tar -xf "/archive/base/$base"
	[ -z "$target" ] || target=$(date -u -d "@$target" '+%Y-%m-%d %H:%M:%S+00')
	# The last line takes precedence over those of earlier recoveries.
	echo "recovery_target_time = '$target'" >>postgresql.auto.conf
	touch recovery.signal
	chown postgres recovery.signal
	sync -f .
	rm recover-to
fi

exec docker-entrypoint.sh postgres -c hba_file=/scripts/pg_hba.conf \
	-c archive_mode=on -c archive_timeout=60 -c archive_command='sh /scripts/archive.sh %p %f' \
	-c restore_command='gzip -dc /archive/wal/%f.gz >%p' -c recovery_target_action=promote -c hot_standby=off
