# If ufw or firewalld is active, prints "firewall NAME", and a line "open PORTS" for each rule that
# accepts new connections from at least some other machines. PORTS is "all", or ports and ranges with an
# optional protocol, such as 80,7000-8000/tcp. Rules for the links of Warren and Docker do not count.
export LC_ALL=C
if status=$(ufw status verbose 2>/dev/null) && echo "$status" | grep -q '^Status: active'; then
	echo firewall ufw
	# A rule looks like "10.0.0.1 22/tcp (OpenSSH) on eth0   ALLOW IN   Anywhere".
	echo "$status" | awk '
		/^Default: allow/ { print "open all" }
		sub(/ +(ALLOW|LIMIT) IN .*/, "") && !/ on (warren|docker|lo$)/ {
			sub(/ *(\(| on ).*/, "")
			gsub(/:/, "-", $NF)
			print "open", ($NF ~ /^[0-9]+([-,][0-9]+)*(\/(tcp|udp))?$/ ? $NF : "all")
		}'
elif systemctl --quiet is-active firewalld 2>/dev/null && zone=$(firewall-cmd --get-default-zone 2>/dev/null); then
	echo firewall firewalld
	# Links without a zone belong to the default zone.
	firewall-cmd --list-all-zones | awk -v standard="$zone" '
		function end_zone() { if (used) printf "%s", rules; rules = "" }
		function add(kind, value) { rules = rules kind " " value "\n" }
		function quoted(key) { return match($0, key "=\"[^\"]*") ? substr($0, RSTART + length(key) + 2, RLENGTH - length(key) - 2) : "" }
		/^[^ \t]/ { end_zone(); used = $1 == standard }
		$1 == "interfaces:" || $1 == "sources:" { for (i = 2; i <= NF; i++) if ($i !~ /^(warren|docker|br-|lo$)/) used = 1 }
		$1 == "target:" && $2 == "ACCEPT" { add("open", "all") }
		$1 == "ports:" { for (i = 2; i <= NF; i++) add("open", $i) }
		$1 == "protocols:" { for (i = 2; i <= NF; i++) add("open", "1-65535/" $i) }
		$1 == "services:" { for (i = 2; i <= NF; i++) add("service", $i) }
		$1 == "rule" && / accept/ && !/ icmp-/ {
			if (quoted("service name")) add("service", quoted("service name"))
			else add("open", quoted(" port port") ? quoted(" port port") "/" quoted("protocol") : "all")
		}
		END { end_zone() }' | sort -u | while read -r kind value; do
		[ "$kind" != service ] || value=$(firewall-cmd --info-service "$value" | sed -n 's/^ *ports://p')
		for ports in $value; do echo "open $ports"; done
	done
fi
true
