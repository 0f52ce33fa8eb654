#!/usr/bin/env bash
# Fails when an exported Go name of a release (test/upgrade/releases.txt) is gone or means something else. Test helpers (packages *test,
# scripts/, test/) promise nothing.
set -euo pipefail
cd "$(dirname "$0")/.."
root=$PWD
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT
mkdir -p .scratch
scripts/tool apidiff -m -w "$work/now" .
failed=0
mapfile -t releases < <(awk 'NF && $1 !~ /^#/ {print $1}' test/upgrade/releases.txt)
for release in "${releases[@]}"; do
	api=$root/.scratch/api-$release
	if [ ! -e "$api" ]; then
		mkdir "$work/$release"
		git archive "$release" | tar -x -C "$work/$release"
		(cd "$work/$release" && "$root/scripts/tool" apidiff -m -w "$api.new" .)
		mv "$api.new" "$api"
	fi
	changes=$(scripts/tool apidiff -m -incompatible "$api" "$work/now" 2> >(grep -v "^Ignoring internal" >&2))
	# The newest known level is meant to rise.
	broken=$(grep -vE '^- package [^ ]*/scripts/|^- \./(scripts/|test/|[^.]*test\.|agent/fleetlevel\.Known: value changed)' <<<"$changes" || true)
	if [ -n "$broken" ]; then
		printf 'Programs written against %s no longer compile:\n%s\n' "$release" "$broken" >&2
		failed=1
	else
		echo "The exported Go names of $release: no incompatible changes."
	fi
done
exit "$failed"
