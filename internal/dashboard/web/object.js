// The pages of one host, daemon set or pod, and the parts that all pages share.

import { h, show } from "./dom.js";
import { events } from "./events.js";
import { hostActions } from "./hostactions.js";
import { ask, fleet } from "./live.js";
import { LogView } from "./log.js";
import { Page, top } from "./page.js";
import { breadcrumb, isUnreachable, ownerOf, successorLink } from "./podlinks.js";
import { command } from "./problems.js";
import { revisionList } from "./revisions.js";
import { table } from "./table.js";
import { age, ago, withTimes } from "./time.js";
import { comparisonSection, failureSection, rolloutLabel, settingsSection, waveSection } from "./update.js";
import { bytes, cores, hostLink, hostStates, many, podLink, quantity, setLink, stateOf, states } from "./words.js";
import { badge, bar, hostLinks, toneOf } from "./workload.js";

const button = (action, text, namespace, name) => h("button", { type: "button", "data-action": action, "data-namespace": namespace, "data-name": name }, text);

export function facts(all) {
  return h("dl", { class: "facts" }, all.filter(([, value]) => value != null && value !== "" && value !== false).map(([name, value]) => h("div", {}, h("dt", {}, name), h("dd", {}, value))));
}

// apiTable shows the columns of a list as kubectl prints it. cell may return an element for the text of a cell.
function apiTable(title, list, empty, columns, cell) {
  const shown = columns.map((name) => ({ name, i: list?.columnDefinitions?.findIndex((c) => c.name === name) })).filter((c) => c.i >= 0);
  const rows = (list?.rows ?? []).map((r) => ({ cells: shown.map((c) => cell(c.name, String(r.cells[c.i] ?? ""), r)) }));
  return h("section", {}, h("h2", {}, title), rows.length > 0 ? table(shown.map((c) => c.name), rows) : h("p", { class: "quiet" }, list ? empty : "The list could not be loaded."));
}

/** @param {Record<string, {daemon: string}>} [daemons] the reporters of conditions, by type */
function conditions(all, good, daemons) {
  return h("section", {}, h("h2", {}, "Conditions"), table(["Type", "Status", "Age", "Message"], (all ?? []).map((c) => ({
    cells: [
      c.type, h("span", { class: good(c) ? "" : "bad" }, c.status), c.lastTransitionTime && age(c.lastTransitionTime),
      [withTimes(c.message || c.reason, [{ at: c.lastTransitionTime }, { at: c.lastHeartbeatTime }]), daemons?.[c.type] && ` (reported by ${daemons[c.type].daemon})`],
    ],
  }))));
}

const labels = (all) => h("ul", { class: "labels" }, Object.entries(all ?? {}).map(([key, value]) => h("li", {}, h("a", { href: `#/?q=${encodeURIComponent(`${key}=${value}`)}` }, `${key}=${value}`))));

export function hostView(main, name) {
  const cells = () => {
    const i = fleet.hosts?.indexOf(name) ?? -1;
    return i < 0 ? "" : fleet.nodes[i] + fleet.sets.map((s) => s.cells[i]).join("");
  };
  const build = ({ node, daemons, rebooting, times, pods, events: happened }, usage) => {
    const ready = node.status.conditions?.find((c) => c.type === "Ready") ?? { status: "Unknown" };
    const state = hostStates[rebooting ? "b" : { True: "r", False: "n" }[ready.status] ?? "s"];
    const tone = { ready: "good", rebooting: "busy" }[state] ?? "bad";
    const info = node.status.nodeInfo ?? {};
    const address = node.status.addresses?.filter((a) => a.type === "InternalIP").map((a) => a.address).join(", ");
    return [
      top(name, badge(tone, node.spec.unschedulable ? `${state}, cordoned` : state, tone === "bad" && ready.message, times),
        node.spec.unschedulable ? button("uncordon", "Uncordon", "", name) : button("cordon", "Cordon", "", name)),
      facts([
        ["IP address", address], ["CPU", used(usage?.usage?.cpu, node.status.capacity?.cpu, cores)], ["Memory", used(usage?.usage?.memory, node.status.capacity?.memory, bytes)],
        ["Operating system", info.osImage], ["Kernel", info.kernelVersion], ["picketd", info.kubeletVersion], ["containerd", info.containerRuntimeVersion?.replace("containerd://", "")],
      ]),
      apiTable("Pods", pods, "No pods run on this host.", ["Name", "Ready", "Status", "Restarts", "Age", "IP"], (column, text, row) => (column === "Name" ? h("a", { href: podLink(row.object.metadata.namespace, text) }, text) : text)),
      events(happened),
      conditions(node.status.conditions, (c) => (daemons?.[c.type] ? !daemons[c.type].bad : (c.type === "Ready") === (c.status === "True")), daemons),
      h("section", {}, h("h2", {}, "Labels"), labels(node.metadata.labels)),
    ];
  };
  return new Page(main, { path: "host", names: { name }, noun: "host", hasUsage: true, seen: cells, build });
}

const used = (now, all, tell) => all && (now ? `${tell(now)} of ${tell(all)}` : tell(all));

export function daemonSetView(main, namespace, name) {
  const key = `${namespace}/${name}`;
  const seen = () => JSON.stringify(fleet.sets.find((s) => s.key === key) ?? null);
  const build = ({ why, groups, times, overrides, outlook, failure, comparisons, moreComparisons, heldByAnomaly, canPromote, paused, revisions, events: happened }) => {
    const r = why.rollout;
    const cells = fleet.sets.find((s) => s.key === key)?.cells ?? "";
    const n = {};
    for (const letter of cells) n[letter] = (n[letter] ?? 0) + 1;
    const act = (action, text) => button(action, text, namespace, name);
    const update = { rollout: r, waves: why.waves, heldByAnomaly };
    const canUndo = revisions.length > 1 && !revisions[1].failed;
    return [
      top(name, badge(toneOf(r, cells), rolloutLabel(update), r.message, times), [
        r.state === "RolledBack" && act("accept", "Accept"),
        paused ? act("resume", "Resume") : act("pause", "Pause"), canPromote && act("promote", "Promote"),
        act("restart", "Restart"), canUndo && act("undo", "Undo"),
      ], [namespace]),
      r.command && command(r.command),
      outlook && h("p", {}, h("strong", {}, "At risk: "), withTimes(outlook, times)),
      failure && failureSection(failure),
      h("div", { class: "progress" }, bar(n), h("ul", { class: "legend" }, states.filter(({ letter }) => n[letter]).map((s) => h("li", {}, mark(s.letter), ` ${many(n[s.letter])} ${s.name}`)))),
      why.window && r.state !== "WaitingForWindow" && h("p", { class: "quiet" }, "Window: ", why.window.message),
      waveSection(update),
      why.check && checkResults(why.check, times),
      comparisons && comparisonSection(comparisons, moreComparisons),
      h("section", {}, h("h2", {}, why.hosts ? "Hosts in update order" : "Hosts by state"), why.hosts ? hostTable(why.hosts, overrides, namespace, key, times) : groupTable(groups, times)),
      why.settings && settingsSection(why.settings),
      revisionList(revisions),
      events(happened),
    ];
  };
  return new Page(main, { path: "daemonset", names: { namespace, name }, noun: "DaemonSet", seen, build });
}

/**
 * checkResults shows the last values of a wave's check.
 * @param {{message: string, hosts?: {host: string, outcome: string, value?: string, message?: string}[]}} check
 * @param {import("./time.js").Moment[]} [times]
 */
function checkResults({ message, hosts }, times) {
  return h("section", {}, h("h2", {}, "Check"), h("p", {}, withTimes(message, times)),
    hosts && table(["Host", "Result", "Value", "Message"], hosts.map((r) => ({ cells: [r.host, r.outcome, r.value, withTimes(r.message, times)] }))));
}

// letterAt returns the state of a daemon set on a host.
const letterAt = (key, host) => fleet.sets.find((s) => s.key === key)?.cells[fleet.hosts.indexOf(host)] ?? " ";

export const mark = (letter) => h("span", { class: `mark cell-${letter === " " ? "-" : letter}`, "aria-hidden": "true" }, stateOf[letter].mark);

const stateName = ({ state }) => (state === "Silent" ? "Unreachable" : state);

function hostTable(hosts, overrides, namespace, key, times) {
  return table(["Host", "Pod", "Revision", ...(overrides ? ["Override"] : []), "State", "Since", "Message", "Actions"], hosts.map((w) => ({
    key: w.host,
    class: w.placed || w.pod ? "" : "quiet",
    cells: [
      [mark(letterAt(key, w.host)), " ", h("a", { href: hostLink(w.host) }, w.host)], w.pod && h("a", { href: podLink(namespace, w.pod) }, w.pod),
      w.revisionHash && `${w.revision || w.revisionHash}${w.current ? "" : " (old)"}`, ...(overrides ? [overrides[w.host]] : []),
      stateName(w), w.since && age(w.since), withTimes(w.message, times) || (!w.placed && w.by),
      hostActions(namespace, key.split("/")[1], w),
    ],
  })));
}

function groupTable(groups, times) {
  const head = ["State", "Hosts", ...(groups[0]?.override ? ["Override"] : []), "Since", "Names", "Message"];
  return table(head, groups.slice(0, 50).map(({ first, names, count, troubled, override }) => ({
    class: troubled ? "bad" : "",
    cells: [
      [stateName(first), first.pod && !first.current && ", old revision"], many(count), ...(override ? [override] : []), first.since && age(first.since),
      hostLinks(names, count, 5),
      withTimes(first.message, times) || (!first.placed && first.by),
    ],
  })));
}

// onHostView leads from a cell of the field to its pod, or to the daemon set if there is none.
export function onHostView(main, namespace, name, host) {
  let over = false; // the user may have gone on before the answer
  ask(`data/find?${new URLSearchParams({ namespace, name, host })}`).then(
    ({ pod }) => over || location.replace(pod ? podLink(namespace, pod) : setLink(`${namespace}/${name}`)),
    (e) => over || show(main, h("p", { class: "refusal" }, e.message)),
  );
  return { title: () => name, draw() {}, end: () => (over = true) };
}

export function podView(main, namespace, name) {
  let log;
  const build = ({ pod, why, events: happened }, usage) => {
    const owner = ownerOf(pod);
    const succeeded = pod.status.phase === "Succeeded";
    const host = pod.spec.nodeName;
    const all = [...(pod.status.initContainerStatuses ?? []), ...(pod.status.containerStatuses ?? [])];
    const ready = pod.status.conditions?.find((c) => c.type === "Ready")?.status === "True";
    const state = pod.metadata.deletionTimestamp ? "terminating" : ready ? (why ? "unstable" : "ready") : pod.status.phase === "Running" ? "not ready" : pod.status.phase.toLowerCase();
    log ??= new LogView(namespace, name, [...(pod.spec.containers ?? []), ...(pod.spec.initContainers ?? [])].map((c) => c.name));
    const lost = isUnreachable(pod);
    if (lost) log.suspend(`${host} is unreachable. The log continues when the host is back.`);
    else log.update(all);
    return [
      top(name, lost ? badge("bad", "unknown", `${host} is unreachable. This is the last status that it reported.`) : badge((ready || succeeded) && !why ? "good" : "bad", state, why),
        [owner?.kind === "DaemonSet" && hostActions(namespace, owner.name, { host, pod: name }), button("delete", "Delete", namespace, name)],
        breadcrumb(pod)),
      facts([["IP address", pod.status.podIP], ["Started", pod.status.startTime && ago(pod.status.startTime)], ["Usage", usageOf(usage)]]),
      h("section", {}, h("h2", {}, "Containers"), table(["Name", "State", "Restarts", "Image", "Last exit"], all.map((c) => ({
        cells: [c.name, h("span", { class: c.ready || c.state?.terminated?.exitCode === 0 ? "" : "bad" }, containerState(c)), c.restartCount, c.image, ended(c.lastState?.terminated)],
      })))),
      log.element,
      events(happened),
      conditions(pod.status.conditions, (c) => succeeded || c.status === "True"),
      h("section", {}, h("h2", {}, "Labels"), h("ul", { class: "labels" }, Object.entries(pod.metadata.labels ?? {}).map(([k, v]) => h("li", {}, `${k}=${v}`)))),
    ];
  };
  const remains = ({ pod }) => {
    log?.suspend("These are the last lines that this page received from the pod.");
    return { above: breadcrumb(pod), content: [successorLink(pod), log?.element] };
  };
  const seen = () => fleet.nodes + fleet.sets.map((s) => (name.startsWith(`${s.key.split("/")[1]}-`) ? s.cells : "")).join();
  const view = new Page(main, { path: "pod", names: { namespace, name }, noun: "pod", hasUsage: true, seen, build, remains });
  const end = view.end.bind(view);
  view.end = () => {
    end();
    log?.end();
  };
  return view;
}

function usageOf(usage) {
  const sum = (what) => (usage?.containers ?? []).reduce((n, c) => n + (quantity(c.usage?.[what]) || 0), 0);
  return usage && `${cores(`${sum("cpu").toFixed(4)}`)}, ${bytes(String(Math.round(sum("memory"))))}`;
}

function containerState({ state = {}, ready }) {
  if (state.running) return ready ? "ready" : "running, not ready";
  if (state.terminated) return ended(state.terminated);
  return [state.waiting?.reason, state.waiting?.message].filter(Boolean).join(": ") || "waiting";
}

const ended = (t) => t && [`${t.reason ?? "Exited"}, exit code ${t.reason || t.exitCode ? t.exitCode : "unknown"}`, t.finishedAt && [", ", ago(t.finishedAt)]];
