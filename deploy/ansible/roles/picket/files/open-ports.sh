# shellcheck shell=sh
# Opens ports in firewalld and ufw, if they are active, and prints a line for each change. It does not reload the firewall. It leaves a port alone
# if a rule mentions it, because that rule may restrict the port on purpose.
#
#   open-ports.sh open|check ZONE ADDRESS PORT/PROTOCOL...
#
# check only prints. An empty ZONE is firewalld's zone of the interface that has ADDRESS.
set -eu
export LC_ALL=C
mode=$1 zone=$2 address=$3
shift 3

change() {
	echo "$*"
	[ "$mode" = check ] || "$@" >/dev/null
}

zone_of_address() {
	for number in $(getent ahosts "$address" | awk '$2 == "STREAM" {print $1}'); do
		for interface in $(ip -oneline address show to "$number" | awk '{print $2}'); do
			if found=$(firewall-cmd --get-zone-of-interface="$interface" 2>/dev/null); then
				echo "$found"
				return
			fi
		done
	done
	firewall-cmd --get-default-zone
}

if command -v firewall-cmd >/dev/null && firewall-cmd --state >/dev/null 2>&1; then
	[ -n "$zone" ] || zone=$(zone_of_address)
	for permanent in "" --permanent; do
		open=$(firewall-cmd ${permanent:+"$permanent"} --zone="$zone" --list-ports)
		rich=$(firewall-cmd ${permanent:+"$permanent"} --zone="$zone" --list-rich-rules)
		for port; do
			case $rich in *"port=\"${port%/*}\" protocol=\"${port#*/}\""*) continue ;; esac
			case " $open " in
			*" $port "*) ;;
			*) change firewall-cmd ${permanent:+"$permanent"} --zone="$zone" --add-port="$port" ;;
			esac
		done
	done
fi

if command -v ufw >/dev/null && ufw status | grep -qx 'Status: active'; then
	rules=$(ufw show added)
	for port; do
		rule=$(echo "$port" | tr - :) # of a range
		other=udp
		[ "${port#*/}" = tcp ] || other=tcp
		echo "$rules" | grep -wF "${rule%/*}" | grep -qvwE "$other|out|route" || change ufw allow "$rule" comment picket
	done
fi
