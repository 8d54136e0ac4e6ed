# Runs inside the arm64 machine after its boot, in the folder to which the second drive was unpacked. It
# installs the packages, creates a cluster and starts a service. Then it sends the exit status through
# the port, and powers the machine off.
exec >"$(ls /dev/vport*)" 2>&1
(
	set -ex
	export HOME=/root
	[ "$(uname -m)" = aarch64 ]
	# The machine has no network, and a manager needs an address.
	ip link add eth0 type veth peer name peer0
	ip address add 192.0.2.1/24 dev eth0
	ip link set eth0 up
	ip link set peer0 up
	# dpkg does not know the packages that arm64image.sh has unpacked. Without dependencies, it would
	# configure warren-ingress too early, so this package is left out.
	dpkg --force-depends --install packages/warrenctl_*.deb packages/warren-manager_*.deb packages/warren-agent_*.deb \
		>dpkg.log 2>&1 || { cat dpkg.log; exit 1; }
	warrenctl cluster init --node-grace 1m >/dev/null # the emulated machine is slow
	warrenctl cluster join-token --quiet worker | warrenctl cluster join --token - 192.0.2.1:7420
	# The agent may need a while to connect, and only a ready node accepts an image.
	for _ in $(seq 60); do warrenctl node ls | grep -q Ready && break || sleep 2; done
	warrenctl version

	# An image with only the machine's busybox, in the format of "docker save".
	echo 'hello from arm64' >index.html
	cp /usr/bin/busybox .
	tar -cf layer.tar busybox index.html
	printf '{"os":"linux","architecture":"arm64","config":{},"rootfs":{"type":"layers","diff_ids":["sha256:%s"]}}' \
		"$(sha256sum <layer.tar | cut -c1-64)" >config.json
	echo '[{"Config":"config.json","RepoTags":["web:1"],"Layers":["layer.tar"]}]' >manifest.json
	tar -cf web.tar manifest.json config.json layer.tar
	warrenctl image push --file web.tar web:1

	warrenctl service create --timeout 10m --name web --publish 8080:80 web:1 /busybox httpd -f -h /
	[ "$(warrenctl exec web /busybox uname -m)" = aarch64 ]
	[ "$(warrenctl exec web /busybox wget -qO- http://web/)" = 'hello from arm64' ]
	[ "$(./busybox wget -qO- http://192.0.2.1:8080/)" = 'hello from arm64' ]
	warrenctl node ls
	warrenctl service rm web
)
status=$?
[ $status = 0 ] || journalctl --no-pager --lines 60 --unit 'warren*' --unit containerd
echo "guest-exit-status: $status"
systemctl poweroff --force --force
