# Copies the WAL file at the path $1 into the archive, with the name $2. It never replaces a file.
set -eu
file=/archive/wal/$2.gz
if [ -e "$file" ]; then
	# After a crash, PostgreSQL can archive the same file again.
	gzip -dc "$file" | cmp - "$1"
	exit
fi
gzip -1 <"$1" >/archive/wal/.new
sync /archive/wal/.new
mv /archive/wal/.new "$file"
sync /archive/wal
