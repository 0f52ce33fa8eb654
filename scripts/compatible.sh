#!/usr/bin/env bash
# Fails when an exported Go name of a release (test/upgrade/releases.txt) is gone or means something else. That includes the fields and
# methods of the internal types to which an exported name leads. Test helpers (packages *test, scripts/, test/) promise nothing.
set -euo pipefail
cd "$(dirname "$0")/.."
root=$PWD
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT
# An API file depends on the versions of Go, apidiff, scripts/exposed and this script, and on where the packages of internal are.
cache=${XDG_CACHE_HOME:-$HOME/.cache}/picket/api/$({ go env GOVERSION && grep apidiff@ scripts/tool && cat scripts/exposed/main.go scripts/compatible.sh && ls -d internal/*/*/; } | sha256sum | cut -c 1-16)
mkdir -p "$cache"

# regroup moves the packages of a release's internal into the folders in which they are now. Some of their types occur in exported
# signatures. apidiff would report the new import path, but a program outside this module cannot use that path.
regroup() {
	local to from
	for to in "$root"/internal/*/*/; do
		to=${to#"$root"/} to=${to%/} from=internal/${to##*/}
		[[ -d $from && ! -d $root/$from ]] || continue
		mkdir -p "${to%/*}"
		mv "$from" "$to"
		grep -rlZF --include='*.go' "picket/$from\"" . | xargs -0r sed -i "s,picket/$from\",picket/$to\","
	done
}

# The types of agent's configuration are aliases of those in wiring, and apidiff does not look through an alias. So copy_to_wiring copies
# the package agent of a release that has no wiring yet. It prints the types whose members apidiff then has to compare there.
wiring=agent/internal/wiring
copy_to_wiring() {
	[ ! -d $wiring ] || return 0
	mkdir -p $wiring
	cp agent/*.go $wiring
	rm $wiring/*_test.go
	sed -i 's/^package agent$/package wiring/' $wiring/*.go
	sed -nE "s,^type (\w*Config|Problem) .*,./$wiring.\1,p" $wiring/*.go
}

# promised EXPOSED prints those of apidiff's changes that break a promise. The file EXPOSED lists the internal types that count.
helpers='/scripts/|/test/|test$'
promised() {
	awk -v helpers="$helpers" '
		function only_moved(    types) {
			split($0, types, / changed from | to /)
			if (types[3] ~ /wiring\.Agent/) return 0 # an alias would export the parts of the agent
			gsub(/github\.com\/picketd\/picket\/agent\/internal\/wiring\./, "", types[3])
			return types[2] == types[3]
		}
		FILENAME != "-" {exposed[$0]; next}
		/^- \.\/agent\.[^:]*: changed from / && only_moved() {next}
		/^- \.\/agent\/fleetlevel\.Known: value changed/ {next} # the newest known level is meant to rise
		{
			name = $2 == "package" ? $3 : $2
			sub(/^[^\/]*/, "", name)
			gsub(/[(*):,]|\[[^]]*\]?/, "", name)
			split(name, part, ".") # the package, the type and the member
		}
		part[1] !~ helpers && (part[1] !~ /\/internal(\/|$)/ || ("." part[1] "." part[2]) in exposed)
	' "$1" -
}

scripts/tool apidiff -m -w "$work/now" .
failed=0
mapfile -t releases < <(awk 'NF && $1 !~ /^#/ {print $1}' test/upgrade/releases.txt)
[ -z "${PICKET_GATE:-}" ] || releases=("${releases[-1]}") # the newest release has the names of all earlier ones
for release in "${releases[@]}"; do
	api=$cache/$(git rev-parse --verify "$release^{commit}")
	if [ ! -e "$api" ]; then
		mkdir "$work/$release"
		git archive "$release" | tar -x -C "$work/$release"
		go build -o "$work/" ./scripts/exposed
		(cd "$work/$release" && regroup && { "$work/exposed" "$helpers" && copy_to_wiring; } >"$api.exposed" && "$root/scripts/tool" apidiff -m -w "$api.$$" .)
		mv "$api.$$" "$api"
	fi
	broken=$(scripts/tool apidiff -m -incompatible -allow-internal "$api" "$work/now" | promised "$api.exposed")
	if [ -n "$broken" ]; then
		printf 'Programs written against %s no longer compile:\n%s\n' "$release" "$broken" >&2
		failed=1
	else
		echo "The exported Go names of $release: no incompatible changes."
	fi
done
exit "$failed"
