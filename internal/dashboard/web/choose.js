// Which hosts and daemon sets a view shows, and in which groups.

import { matchesLabel, matchesName, parseFilter, sortParts } from "./filter.js";
import { fleet } from "./live.js";
import { inOrder, states } from "./words.js";

// chosen returns the indexes of the hosts and the daemon sets that a filter leaves. Its words are key=value and key!=value for labels, or a
// part of a name: of a host, a daemon set, or both. unknown is a label that no host has.
export function chosen(filter) {
  let hosts = fleet.hosts.map((_, i) => i);
  let unknown;
  const { terms, parts } = parseFilter(filter);
  for (const term of terms) {
    const name = [...Object.keys(fleet.labels), hostname].find((l) => l === term.key || short(l) === term.key);
    if (!name) unknown = term.key;
    hosts = hosts.filter((i) => matchesLabel(term, valueOf(name, i)));
  }

  const { ofHosts, ofSets } = sortParts(parts, hosts.map((i) => fleet.hosts[i]), fleet.sets.map((s) => s.key));
  const sets = fleet.sets.filter((s) => matchesName(s.key, ofSets));
  hosts = hosts.filter((i) => matchesName(fleet.hosts[i], ofHosts));

  if (hosts.length !== last.length || hosts.some((i, at) => i !== last[at])) last = hosts;
  return { hosts: last, sets, unknown };
}

let last = []; // the same list as long as it has the same hosts, for what is remembered of it

const counted = new WeakMap();

// cellsOf returns a daemon set's cells on some hosts, and how many there are of each letter. It remembers them: few of 100,000 change at a time.
export function cellsOf(set, hosts) {
  if (!counted.has(set)) counted.set(set, new WeakMap());
  const known = counted.get(set);
  if (!known.has(hosts)) {
    let cells = "";
    for (const i of hosts) cells += set.cells[i];
    const n = {};
    for (const { letter } of states) {
      let k = 0;
      for (let i = cells.indexOf(letter); i >= 0; i = cells.indexOf(letter, i + 1)) k++;
      if (k > 0) n[letter] = k;
    }
    known.set(hosts, { cells, n });
  }
  return known.get(hosts);
}

const hostname = "kubernetes.io/hostname";

function valueOf(label, host) {
  if (label === hostname) return fleet.hosts[host];
  const l = fleet.labels[label];
  return l && l.of[host] >= 0 ? l.values[l.of[host]] : undefined;
}

// short is a label's key without its domain.
export const short = (label) => label.slice(label.lastIndexOf("/") + 1);

// maxGroups is how many groups are of use. Labels that differ on each host make none.
const maxGroups = 250;

// groupings are the labels that make groups, the most usual ones first.
export function groupings() {
  const usual = ["zone", "rack", "row", "room", "region", "site", "role"];
  const rank = (l) => (usual.indexOf(short(l)) + 1 || 99);
  return Object.keys(fleet.labels)
    .filter((l) => fleet.labels[l].values.length <= maxGroups && (fleet.labels[l].values.length > 1 || rank(l) < 99))
    .sort((a, b) => rank(a) - rank(b) || inOrder(short(a), short(b)));
}

let grouped = {};

// groupsOf puts hosts into groups by a label.
export function groupsOf(hosts, label) {
  if (grouped.hosts !== hosts || grouped.labels !== fleet.labels || grouped.label !== label) grouped = { hosts, label, labels: fleet.labels, groups: group(hosts, label) };
  return grouped.groups;
}

function group(hosts, label) {
  const groups = new Map();
  for (const i of hosts) {
    const value = label ? valueOf(label, i) : "";
    if (!groups.has(value)) groups.set(value, []);
    groups.get(value).push(i);
  }
  return [...groups]
    .map(([value, members]) => ({ value, hosts: members }))
    .sort((a, b) => (a.value === undefined) - (b.value === undefined) || inOrder(a.value, b.value));
}
