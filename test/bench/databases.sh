# Runs in the tasks of databases.yaml. Small logs and buffers keep each recovery short, and make the
# servers write their tables all the time. A check prints only the number of transactions.
set -eu

start_postgres() {
	postgres -D "$1" -c listen_addresses='*' -c shared_buffers=4MB -c max_wal_size=16MB -c min_wal_size=2MB 2>/tmp/log &
	await pg_isready
}
start_mariadb() {
	mariadbd $mariadb_options --datadir="$1" --socket=/tmp/socket --skip-grant-tables --skip-name-resolve 2>/tmp/log &
	await sql -e 'select 1'
}
mariadb_options='--no-defaults --innodb-log-file-size=8M --innodb-buffer-pool-size=8M'
sql() { mariadb --no-defaults --socket=/tmp/socket --skip-column-names "$@"; }
await() {
	until "$@" >/dev/null 2>&1; do
		kill -0 $! || { cat /tmp/log; exit 1; }
		sleep 0.1
	done
}

case $1 in
serve-postgres)
	initdb --auth trust --no-locale --data-checksums --wal-segsize 1
	echo 'host all all all trust' >>"$PGDATA/pg_hba.conf"
	start_postgres "$PGDATA"
	pgbench --initialize --quiet
	: >/tmp/ready
	wait
	;;
load-postgres) exec pgbench -h postgres --no-vacuum --client 4 --rate 200 --time 86400 ;;
check-postgres)
	start_postgres /restored/postgres/data
	pg_amcheck --install-missing --heapallindexed --parent-check
	psql -Atc 'select count(*) from pgbench_history having sum(delta) = all (select sum(abalance) from pgbench_accounts
		union select sum(tbalance) from pgbench_tellers union select sum(bbalance) from pgbench_branches)'
	kill -QUIT $!
	wait
	;;
serve-mariadb)
	mariadb-install-db $mariadb_options --datadir=/data --skip-test-db
	start_mariadb /data
	sql -e 'create database bank; use bank;
		create table accounts (id int primary key, balance int, padding char(100), key (balance));
		insert into accounts select seq, 0, "" from seq_0_to_99999;
		create table history (id serial, delta int)'
	: >/tmp/ready
	wait
	;;
load-mariadb)
	for _ in 1 2 3 4; do
		while echo 'begin; set @id = floor(rand() * 100000), @delta = floor(rand() * 1000);
			update accounts set balance = balance + @delta where id = cast(@id as signed); do sleep(0.02);
			insert into history (delta) values (@delta); commit;'; do :; done | mariadb --no-defaults -h mariadb bank &
	done
	wait
	;;
check-mariadb)
	start_mariadb /restored/mariadb/data
	sql bank -e 'check table accounts, history' >/tmp/tables
	[ "$(grep -c 'status.OK$' /tmp/tables)" = 2 ] || cat /tmp/tables
	sql bank -e 'select count(*) from history having sum(delta) = (select sum(balance) from accounts force index (primary))'
	grep -F '[ERROR]' /tmp/log || true
	kill -KILL $!
	wait
	;;
esac
