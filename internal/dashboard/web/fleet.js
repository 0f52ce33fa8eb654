// The fleet overview: problems, hosts, DaemonSets and Jobs.

import { h, show } from "./dom.js";
import { fleet } from "./live.js";
import { cellsOf, chosen, groupings, groupsOf, short } from "./choose.js";
import { cursor, place } from "./cursor.js";
import { cellLink, cellSize, follow, paint, readColors } from "./field.js";
import { headline } from "./headline.js";
import { jobList } from "./jobs.js";
import { command, problemList } from "./problems.js";
import { table } from "./table.js";
import { withTimes } from "./time.js";
import { waveSummary } from "./update.js";
import { count, hostCells, hostLink, hostStates, many, setLink, stateOf, states } from "./words.js";
import { bar, nameOf, toneOf } from "./workload.js";

// Up to this size every cell is an element, with a link and a name.
const maxCells = 1500;
const maxHosts = 60;

export function fleetView(main, address, go) {
  const tip = h("div", { class: "tip", hidden: true, "aria-hidden": "true" });
  document.body.append(tip);
  const root = h("div", { class: "fleet" });
  main.replaceChildren(root);
  follow(root, tip);
  root.addEventListener("change", (e) => e.target.id === "grouping" && go({ group: e.target.value }));
  const expanded = () => address.query.get("problems") === "all";
  root.addEventListener("click", (e) => e.target.id === "expand" && go({ problems: expanded() ? "" : "all" }));
  const draw = () => {
    if (!fleet.hosts) return show(root, h("p", { class: "quiet" }, fleet.trouble || "Loading…"));
    const filter = address.query.get("q") ?? "";
    const labels = groupings();
    const group = address.query.get("group") ?? labels[0] ?? "";
    const { hosts, sets, unknown } = chosen(filter);
    show(root, verdict(), h("div", { class: isSmall(hosts, sets) ? "overview" : "overview large" },
      problemList(fleet.sum, expanded()), field(hosts, sets, unknown, group, labels), daemonSets(sets, hosts), jobList(fleet.sum.jobs ?? [])));
    const select = root.querySelector("#grouping");
    if (select) select.value = group;
    paintAll(root, hosts, sets, group);
    const list = root.querySelector(".problems ul");
    root.classList.toggle("clipped", list.scrollHeight > list.clientHeight);
  };
  let width = 0;
  const resized = new ResizeObserver(() => {
    if (width !== main.clientWidth) draw();
    width = main.clientWidth;
  });
  resized.observe(main);
  return {
    title: () => (fleet.old ? "Not connected" : fleet.sum && !fleet.sum.ok ? `✕ ${count(fleet.sum.problems.length, "problem")}` : "Fleet"),
    draw,
    move: (to) => (address = to),
    end: () => {
      resized.disconnect();
      tip.remove();
    },
  };
}

function verdict() {
  const { hosts } = fleet.sum;
  const parts = [
    [hosts.notReady, "not ready"], [hosts.notHeard, "unreachable"], [hosts.rebooting, "rebooting"], [hosts.pressure, "under pressure"],
    [hosts.cordoned, "cordoned"],
  ].filter(([n]) => n > 0).map(([n, what]) => `, ${many(n)} ${what}`);
  const [state, title] = headline(fleet);
  return h("section", { class: `verdict ${state}` },
    h("h1", {}, title),
    h("p", {}, `${many(hosts.ready)} of ${count(hosts.total, "host")} ready`, parts, ` · ${count(fleet.sets.length, "DaemonSet")} · `, h("a", { href: "#/history" }, "History")));
}

function daemonSets(sets, hosts) {
  const rows = sets.map((s) => {
    const { n, cells } = cellsOf(s, hosts);
    const placed = hosts.length - (n["-"] ?? 0) - (n[" "] ?? 0);
    const keeping = new Set(s.keeping);
    const tone = toneOf(s.rollout, cells);
    const available = (n.a ?? 0) + (n.o ?? 0) + hosts.filter((i) => keeping.has(i)).length;
    const lacksPods = available + (n.s ?? 0) < placed || available === 0; // an unreachable host is a problem of its own
    return {
      key: s.key,
      cells: [
        h("a", { href: setLink(s.key), title: s.key }, nameOf(s.key)),
        h("div", { class: "available" }, bar(n), h("span", { class: `number ${lacksPods ? tone : ""}` }, `${many(available)}/${many(placed)}`)),
        h("div", { class: `rollout ${tone}` }, rollout(s)),
      ],
    };
  });
  return h("section", { class: "sets" }, h("h2", {}, "DaemonSets"), fleet.sets.length > 0 ? table(["Name", "Available", "Rollout"], rows)
    : h("p", { class: "quiet" }, "There are no DaemonSets yet. To create a DaemonSet, run ", h("code", {}, "picket apply -f FILE")));
}

function rollout(s) {
  const r = s.rollout;
  if (!r.state) return "loading…";
  if (r.state === "Complete" && s.cells.includes("f")) return "complete, but pods are unstable";
  if (r.state === "Complete") return h("span", { class: "quiet" }, s.cells.includes("s") ? "complete on all reachable hosts" : "complete");
  const counted = `${many(r.updated)} of ${many(r.desired)} updated`;
  if (r.state === "Blocked") return [waveSummary(s), `${s.heldByAnomaly ? "held by an anomaly" : "blocked"}: ${counted}`]; // the cause and the command are among the problems
  if (r.state === "RolledBack") return "failed and rolled back";
  const next = s.next?.length > 0 && h("div", { class: "quiet" }, `Next: ${s.next.slice(0, 3).join(", ")}`);
  if (r.state === "Progressing" && r.updated === r.desired) return "updated, but not available on all hosts";
  if (r.state === "Progressing") return [waveSummary(s), `in progress: ${counted}`, next];
  return [waveSummary(s), withTimes(r.message, s.times), next, r.command && command(r.command)];
}

const isSmall = (hosts, sets) => hosts.length <= maxHosts && hosts.length * sets.length <= maxCells;

// rowsOf are those of a large fleet's field: the hosts themselves, and the daemon sets.
function rowsOf(sets) {
  if (own.nodes !== fleet.nodes) own = { key: "", nodes: fleet.nodes, cells: hostCells(fleet.nodes) };
  return [own, ...sets];
}
let own = {};

function field(hosts, sets, unknown, group, labels) {
  const small = isSmall(hosts, sets);
  return h("section", { class: "field" },
    h("div", { class: "tools" }, h("h2", {}, "Hosts"),
      h("label", {}, "Group by ", h("select", { id: "grouping" }, h("option", { value: "" }, "none"), labels.map((l) => h("option", { value: l }, short(l))))),
      legend(small ? sets : rowsOf(sets))),
    unknown && h("p", { class: "refusal" }, `No host has the label ${unknown}.`),
    hosts.length === 0 && !unknown && h("p", { class: "quiet" }, "No host matches the filter."),
    small && hosts.length > 0 && h("div", { class: "wide" }, matrix(groupsOf(hosts, group), sets, group)),
    !small && h("p", { class: "hint" }, "Each column is a host. The first row shows the host, and each further row shows a DaemonSet."),
    !small && h("div", { class: "groups" }, cursor(), largeGroups(groupsOf(hosts, group), sets, group)));
}

// maxUnwell is how many hosts of a group are named that are not well.
const maxUnwell = 20;

function largeGroups(groups, sets, group) {
  rowsOf(sets);
  const failing = {}; // by host: its daemon sets
  for (const s of sets) for (let i = s.cells.indexOf("f"); i >= 0; i = s.cells.indexOf("f", i + 1)) (failing[i] ??= []).push(nameOf(s.key));
  return groups.map((g) => {
    const [n, self] = [{}, cellsOf(own, g.hosts).n];
    for (const s of sets) for (const [l, k] of Object.entries(cellsOf(s, g.hosts).n)) n[l] = (n[l] ?? 0) + k;
    const said = [count(g.hosts.length, "host"), ...[[self.s, "unreachable"], [self.f, "not ready"], [self.b, "rebooting"], [self.c, "cordoned"], [n.f, "failing"], [n.u, stateOf.u.name], [n.o, "old revision"]]
      .filter(([k]) => k).map(([k, what]) => `${many(k)} ${what}`)].join(", ");
    const unwell = g.hosts.filter((i) => failing[i] || "sf".includes(own.cells[i]));
    return h("section", { class: "group", "data-key": `${group}=${g.value}` },
      h("h3", {}, groupLink(group, g.value), " ", h("span", { class: "quiet" }, said)),
      h("canvas", { "data-own": true, role: "img", "aria-label": `${group ? `${short(group)} ${g.value ?? "(none)"}` : "All hosts"}: ${said}` }),
      unwell.length > 0 && h("ul", { class: "unwell", "aria-label": "Hosts with problems" }, unwell.slice(0, maxUnwell).map((i) => h("li", {}, h("a", { href: hostLink(fleet.hosts[i]) }, fleet.hosts[i]), " ",
        own.cells[i] === "s" ? "unreachable" : own.cells[i] === "f" ? "not ready" : failing[i].slice(0, 3).join(", "))), unwell.length > maxUnwell && h("li", {}, `and ${many(unwell.length - maxUnwell)} more`)));
  });
}

// groupLink leads to a group alone.
function groupLink(label, value) {
  if (!label) return null;
  const title = `${short(label)} ${value ?? "(none)"}`;
  return value === undefined ? title : h("a", { href: `#/?group=${encodeURIComponent(label)}&q=${encodeURIComponent(`${short(label)}=${value}`)}` }, title);
}

function legend(sets) {
  return h("ul", { class: "legend", "aria-label": "Legend" }, states.filter(({ letter }) => letter !== " " && sets.some((s) => s.cells.includes(letter))).map((s) =>
    h("li", {}, h("span", { class: `mark cell-${s.letter}`, "aria-hidden": "true" }, s.mark), " ", s.name)));
}

function matrix(groups, sets, group) {
  return h("table", { class: `matrix${sets.length > 6 ? " many" : ""}` },
    h("thead", {}, h("tr", {}, h("th", { scope: "col" }, h("span", { class: "unseen" }, "Host")),
      sets.map((s) => h("th", { scope: "col" }, h("a", { href: setLink(s.key), title: s.key }, nameOf(s.key)))))),
    groups.map((g) => h("tbody", { "data-key": `${group}=${g.value}` }, group && h("tr", {}, h("th", { class: "group", scope: "rowgroup", colspan: sets.length + 1 }, groupLink(group, g.value))), g.hosts.map((i) => {
      const state = hostStates[fleet.nodes[i].toLowerCase()];
      const cordoned = fleet.nodes[i] !== fleet.nodes[i].toLowerCase();
      return h("tr", { "data-key": fleet.hosts[i] },
        h("th", { scope: "row", class: ["ready", "rebooting"].includes(state) ? "" : "wrong" }, h("a", { href: hostLink(fleet.hosts[i]), title: fleet.hosts[i] }, fleet.hosts[i]),
          state !== "ready" && h("span", { class: "note" }, ` ${state}`), cordoned && h("span", { class: "note" }, " cordoned")),
        sets.map((s) => {
          const at = stateOf[s.cells[i]];
          return h("td", {}, h("a", { class: `mark cell-${at.letter === " " ? "-" : at.letter}`, href: cellLink(s.key, fleet.hosts[i]), "aria-label": `${s.key} on ${fleet.hosts[i]}: ${at.name}`, title: at.name }, at.mark));
        }));
    }))));
}

function paintAll(root, hosts, sets, group) {
  const canvases = root.querySelectorAll("canvas");
  if (canvases.length === 0) return;
  readColors();
  const width = root.querySelector(".field").clientWidth;
  const rows = rowsOf(sets);
  const size = cellSize(hosts.length, rows.length, width);
  groupsOf(hosts, group).forEach((g, i) => paint(canvases[i], g.hosts, rows, size, width));
  place(root);
}
