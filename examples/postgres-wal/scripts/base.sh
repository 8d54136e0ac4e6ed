# Writes a base backup. Its name is the second after its end, which is the earliest time that it can
# restore. It is not compressed, so that Warren uploads only what differs from the last one.
set -eu
cd /archive/base
pg_basebackup -h db -U postgres --checkpoint=fast --format=tar --wal-method=fetch -D - >.new
sync .new
mv .new $(($(date +%s) + 1))

# Keep the base backups of two days, and the WAL of three days.
find . -type f -mtime +1 -exec rm {} +
find ../wal -type f -mtime +2 ! -name '*.history.gz' -exec rm {} +
