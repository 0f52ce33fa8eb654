// The fleet: what is wrong, how the daemon sets are, and every host.

import { h, show } from "./dom.js";
import { fleet } from "./live.js";
import { cellsOf, chosen, groupings, groupsOf, short } from "./choose.js";
import { cursor, place } from "./cursor.js";
import { cellLink, cellSize, follow, paint, readColours } from "./field.js";
import { age, count, hostCells, hostLink, hostStates, many, podLink, setLink, stateOf, states } from "./words.js";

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
  const draw = () => {
    if (!fleet.hosts) return show(root, h("p", { class: "quiet" }, fleet.trouble || "Asking picketd …"));
    const filter = address.query.get("q") ?? "";
    const labels = groupings();
    const group = address.query.get("group") ?? labels[0] ?? "";
    const { hosts, sets, unknown } = chosen(filter);
    show(root, verdict(), problems(), h("div", { class: "two" }, daemonSets(sets, hosts), field(hosts, sets, unknown, group, labels)));
    const select = root.querySelector("#grouping");
    if (select) select.value = group;
    paintAll(root, hosts, sets, group);
  };
  let width = 0;
  const resized = new ResizeObserver(() => {
    if (width !== main.clientWidth) draw();
    width = main.clientWidth;
  });
  resized.observe(main);
  return {
    title: () => (fleet.old ? "Not connected" : fleet.sum && !fleet.sum.ok ? `✕ ${count(fleet.sum.problems.length, "problem")}` : "The fleet"),
    draw,
    move: (to) => (address = to),
    end: () => {
      resized.disconnect();
      tip.remove();
    },
  };
}

function verdict() {
  const { ok, hosts, problems, doors, warning } = fleet.sum;
  const parts = [
    [hosts.notReady, "not ready"], [hosts.notHeard, "not heard"], [hosts.pressure, "under pressure"], [hosts.cordoned, "cordoned"],
  ].filter(([n]) => n > 0).map(([n, what]) => `, ${many(n)} ${what}`);
  const pending = fleet.sets.some((s) => s.cells.includes(" "));
  const title = fleet.old ? `Not connected since ${fleet.old.toLocaleTimeString()}` : !ok ? count(problems.length, "problem") : pending ? "Looking …" : "Nothing is wrong";
  return h("section", { class: `verdict ${fleet.old ? "old" : ok ? "well" : "wrong"}` },
    h("h1", {}, title),
    h("p", {}, `${many(hosts.ready)} of ${count(hosts.total, "host")} ready`, parts, ` · ${count(fleet.sets.length, "daemon set")}`),
    warning && h("p", { class: "bad" }, "Warning: ", warning, "."),
    doors?.advice && h("p", { class: "quiet" }, "Advice: ", doors.advice));
}

const maxProblems = 15;

function problems() {
  const all = fleet.sum.problems;
  return h("section", { class: "problems", "aria-label": "What is wrong", hidden: all.length === 0 }, // what follows keeps its focus
    h("ul", {}, all.slice(0, maxProblems).map((p) => h("li", { "data-key": `${p.daemonSet} ${p.reason} ${p.hosts?.[0]}` },
      h("p", { class: "where" },
        h("span", { class: "reason" }, p.reason), " ",
        p.daemonSet && h("a", { href: setLink(p.daemonSet) }, p.daemonSet), p.daemonSet && p.count > 0 && " on ",
        (p.hosts ?? []).slice(0, 5).map((host, i) => [i > 0 && ", ", h("a", { href: hostLink(host) }, host)]),
        p.count > 5 && ` and ${many(p.count - 5)} more`,
        p.since && h("span", { class: "quiet" }, Date.now() - Date.parse(p.since) < 15000 ? " just now" : ` for ${age(p.since)}`)),
      h("p", {}, p.message, p.pod && p.daemonSet && [" ", h("a", { href: podLink(p.daemonSet.split("/")[0], p.pod) }, "Look at the pod")]),
      p.command && command(p.command)))),
    all.length > maxProblems && h("p", { class: "quiet" }, `${many(all.length - maxProblems)} more are in `, h("code", {}, "picket status -o yaml")));
}

// command shows one to copy.
export function command(text) {
  return h("p", { class: "command" }, h("code", {}, text), h("button", { type: "button", "data-copy": text, "aria-label": `Copy: ${text}` }, "Copy"));
}

// bar shows how many hosts are in which state.
export function bar(n) {
  const shown = ["a", "o", "u", "f", "s"].filter((l) => n[l]);
  const total = shown.reduce((sum, l) => sum + n[l], 0) || 1;
  let x = 0;
  const text = shown.map((l) => `${many(n[l])} ${stateOf[l].name}`).join(", ") || "on no host";
  return h("svg", { class: "bar", viewBox: "0 0 100 8", preserveAspectRatio: "none", role: "img", "aria-label": text },
    shown.map((l) => {
      const width = Math.max(2, (n[l] / total) * 100);
      x += width;
      return h("rect", { class: `cell-${l}`, x: x - width, y: 0, width, height: 8 });
    }));
}

function daemonSets(sets, hosts) {
  if (fleet.sets.length === 0) {
    return h("section", {}, h("h2", {}, "Daemon sets"), h("p", { class: "quiet" }, "There are none yet. ", h("code", {}, "picket apply -f FILE"), " makes one."));
  }
  return h("section", { class: "sets" }, h("h2", {}, "Daemon sets"), h("table", {},
    h("thead", {}, h("tr", {}, ["Name", "Hosts", "Available", "Rollout"].map((t) => h("th", { scope: "col" }, t)))),
    h("tbody", {}, sets.map((s) => {
      const n = cellsOf(s, hosts).n;
      const placed = hosts.length - (n["-"] ?? 0) - (n[" "] ?? 0);
      return h("tr", { "data-key": s.key },
        h("th", { scope: "row" }, h("a", { href: setLink(s.key) }, nameOf(s.key))),
        h("td", {}, bar(n)),
        h("td", { class: "number" }, `${many((n.a ?? 0) + (n.o ?? 0))}/${many(placed)}`),
        h("td", { class: `rollout ${s.rollout.state}` }, rollout(s)));
    }))));
}

// nameOf leaves out the namespace default, as kubectl does.
export const nameOf = (key) => key.replace(/^default\//, "");

export function rollout(s) {
  const r = s.rollout;
  if (!r.state) return "…";
  if (r.state === "Complete") return s.cells.includes("f") ? h("span", { class: "bad" }, "complete, but pods are unstable") : "complete";
  if (r.state === "Progressing" && !/[ouf]/.test(s.cells)) return h("span", { class: "quiet" }, "complete, but for hosts that are not heard");
  return [waves(s.waves), r.message, s.next?.length > 0 && h("span", { class: "quiet" }, ` · next: ${s.next.slice(0, 3).join(", ")}`), r.command && r.state !== "Blocked" && command(r.command)]; // that of a blocked one is among the problems
}

const waveMarks = { Done: "✓", Open: "↻", Soaking: "◔", Held: "‖", Stuck: "✕", Waiting: "◦" };

export function waves(all) {
  if (!all?.length) return null;
  return h("ol", { class: "waves", "aria-label": "Waves" }, all.slice(0, 15).map((w, i) =>
    h("li", { class: w.state, title: `${w.selector || "all others"}: ${w.updated} of ${w.hosts} updated` },
      `${waveMarks[w.state] ?? ""} ${w.selector.replaceAll(/[^\s,]+\//g, "") || "others"} `, h("span", { class: "quiet" }, `${many(w.updated)}/${many(w.hosts)}`),
      h("span", { class: "unseen" }, ` wave ${i + 1}: ${w.state}`))));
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
      h("label", {}, "Group by ", h("select", { id: "grouping" }, h("option", { value: "" }, "nothing"), labels.map((l) => h("option", { value: l }, short(l))))),
      legend(small ? sets : rowsOf(sets))),
    unknown && h("p", { class: "refusal" }, `No host has a label ${unknown}.`),
    hosts.length === 0 && !unknown && h("p", { class: "quiet" }, "No host is like that."),
    small && hosts.length > 0 && matrix(groupsOf(hosts, group), sets, group),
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
    const said = [count(g.hosts.length, "host"), ...[[self.s, "not heard"], [self.f, "not ready"], [self.c, "cordoned"], [n.f, "failing"], [n.u, "changing"], [n.o, "old revision"]]
      .filter(([k]) => k).map(([k, what]) => `${many(k)} ${what}`)].join(", ");
    const unwell = g.hosts.filter((i) => failing[i] || "sf".includes(own.cells[i]));
    return h("section", { class: "group", "data-key": `${group}=${g.value}` },
      h("h3", {}, groupLink(group, g.value), " ", h("span", { class: "quiet" }, said)),
      h("canvas", { "data-own": true, role: "img", "aria-label": `${group ? `${short(group)} ${g.value ?? "(none)"}` : "All hosts"}: ${said}` }),
      unwell.length > 0 && h("ul", { class: "unwell", "aria-label": "Not well" }, unwell.slice(0, maxUnwell).map((i) => h("li", {}, h("a", { href: hostLink(fleet.hosts[i]) }, fleet.hosts[i]), " ",
        own.cells[i] === "s" ? "not heard" : own.cells[i] === "f" ? "not ready" : failing[i].slice(0, 3).join(", "))), unwell.length > maxUnwell && h("li", {}, `and ${many(unwell.length - maxUnwell)} more`)));
  });
}

// groupLink leads to a group alone.
function groupLink(label, value) {
  if (!label) return null;
  const title = `${short(label)} ${value ?? "(none)"}`;
  return value === undefined ? title : h("a", { href: `#/?group=${encodeURIComponent(label)}&q=${encodeURIComponent(`${short(label)}=${value}`)}` }, title);
}

function legend(sets) {
  return h("ul", { class: "legend", "aria-label": "Marks" }, states.filter(({ letter }) => letter !== " " && sets.some((s) => s.cells.includes(letter))).map((s) =>
    h("li", {}, h("span", { class: `mark cell-${s.letter}`, "aria-hidden": "true" }, s.mark), " ", s.name)));
}

function matrix(groups, sets, group) {
  return h("table", { class: `matrix${sets.length > 6 ? " many" : ""}` },
    h("thead", {}, h("tr", {}, h("th", { scope: "col" }, h("span", { class: "unseen" }, "Host")),
      sets.map((s) => h("th", { scope: "col" }, h("a", { href: setLink(s.key) }, nameOf(s.key)))))),
    groups.map((g) => h("tbody", { "data-key": `${group}=${g.value}` }, group && h("tr", {}, h("th", { class: "group", scope: "rowgroup", colspan: sets.length + 1 }, groupLink(group, g.value))), g.hosts.map((i) => {
      const state = hostStates[fleet.nodes[i].toLowerCase()];
      const cordoned = fleet.nodes[i] !== fleet.nodes[i].toLowerCase();
      return h("tr", { "data-key": fleet.hosts[i] },
        h("th", { scope: "row", class: state === "ready" ? "" : "wrong" }, h("a", { href: hostLink(fleet.hosts[i]) }, fleet.hosts[i]),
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
  readColours();
  const width = root.querySelector(".field").clientWidth;
  const rows = rowsOf(sets);
  const size = cellSize(hosts.length, rows.length, width);
  groupsOf(hosts, group).forEach((g, i) => paint(canvases[i], g.hosts, rows, size, width));
  place(root);
}
