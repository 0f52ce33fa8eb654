// The state of an update: its waves and canaries, the comparison of old and new pods, the cause of a failure, and the settings.

import { h } from "./dom.js";
import { table } from "./table.js";
import { ago, countdown } from "./time.js";
import { count, hostLink, many } from "./words.js";
import { hostLinks } from "./workload.js";

/** @typedef {{selector: string, state: string, hosts: number, updated: number, available: number, until?: string, hold?: boolean}} Wave */
/** @typedef {{names: string[], count: number}} Hosts */
/** @typedef {{rollout: {state: string}, waves?: Wave[], heldByAnomaly?: boolean, canaries?: Hosts, anomalies?: Hosts}} Update */
/** @typedef {{signal: string, old: string, new: string, result: string, isAnomaly?: boolean}} Signal */
/** @typedef {{host: string, at?: string, rows?: Signal[], lines?: string[], error?: string}} Comparison */

const maxWaves = 15;
const maxHosts = 3;

/**
 * stateNames has the states of rollouts and waves whose code is unclear as a label.
 * @type {Record<string, string>}
 */
const stateNames = {
  AnomalyHeld: "Held by an anomaly",
  Held: "Awaits promotion",
  NoHosts: "No hosts",
  RolledBack: "Rolled back",
  WaitingForDelete: "Waiting for deletion",
  WaitingForReboot: "Waiting for a reboot",
  WaitingForWindow: "Waiting for the window",
};

/** @type {Record<string, string>} */
const waveMarks = { Done: "✓", Open: "↻", Soaking: "◔", Held: "‖", AnomalyHeld: "‖", Blocked: "✕", Stuck: "✕", Waiting: "◦" };

/** @param {string} state */
const label = (state) => stateNames[state] ?? state;

/** @param {Update} update */
const rolloutState = ({ rollout, heldByAnomaly }) => (heldByAnomaly ? "AnomalyHeld" : rollout.state);

/** @param {Update} update */
export const rolloutLabel = (update) => label(rolloutState(update));

/**
 * wavesOf returns the waves of an update. The open wave of a blocked rollout does not advance, so it gets the state of the rollout.
 * @param {Update} update
 */
function wavesOf(update) {
  const isBlocked = update.rollout.state === "Blocked";
  return (update.waves ?? []).map((w) => (isBlocked && w.state === "Open" ? { ...w, state: rolloutState(update) } : w));
}

/**
 * areWorthShowing is false for a single wave, which only repeats the state of the rollout. The server omits waves without hosts.
 * @param {Wave[]} waves
 */
export const areWorthShowing = (waves) => waves.length > 1;

/**
 * waveSummary shows the waves in the overview, with the canaries and the rest of the soak time.
 * @param {Update} update
 */
export function waveSummary(update) {
  const { canaries, anomalies } = update;
  const waves = wavesOf(update);
  const until = waves.find((w) => w.until)?.until;
  const notes = [
    canaries && h("span", {}, canaries.count === 1 ? "Canary: " : "Canaries: ", hostLinks(canaries.names, canaries.count, maxHosts)),
    until && h("span", {}, "Soak time ends ", countdown(until)),
    anomalies && h("span", {}, "Anomaly on ", hostLinks(anomalies.names, anomalies.count, maxHosts)),
  ].filter(Boolean);
  return [
    areWorthShowing(waves) && h("ol", { class: "waves", "aria-label": "Waves" }, waves.slice(0, maxWaves).map(wavePill)),
    notes.length > 0 && h("p", { class: "canaries" }, notes.map((note, i) => [i > 0 && " · ", note])),
  ];
}

/**
 * @param {Wave} w
 * @param {number} i
 */
function wavePill(w, i) {
  return h("li", { class: w.state, title: `${w.selector || "all other hosts"}: ${w.updated} of ${w.hosts} updated` },
    `${waveMarks[w.state] ?? ""} ${w.selector.replaceAll(/[^\s,]+\//g, "") || "other hosts"} `,
    h("span", { class: "quiet" }, `${many(w.updated)}/${many(w.hosts)}`),
    h("span", { class: "unseen" }, ` wave ${i + 1}: ${label(w.state)}`));
}

/**
 * waveSection shows the waves on the page of a DaemonSet. After a rollback they are those of the restored revision. They are omitted once
 * they are done, because they would suggest that the failed update has passed them.
 * @param {Update} update
 */
export function waveSection(update) {
  const waves = wavesOf(update);
  const isRollback = update.rollout.state === "RolledBack";
  if (!areWorthShowing(waves) || (isRollback && waves.every((w) => w.state === "Done"))) return null;
  return h("section", {}, h("h2", {}, isRollback ? "Waves of the rollback" : "Waves"), waveTable(waves));
}

/**
 * @param {Wave[]} waves
 * @param {string[]} [counted] the names of the columns for updated and available pods
 */
export function waveTable(waves, counted = ["Updated", "Available"]) {
  return table(["Wave", "Hosts", ...counted, "State", "Ends"], waves.map((w, i) => ({
    class: w.state === "Waiting" ? "quiet" : "",
    cells: [
      `${i + 1}: ${w.selector || "all other hosts"}`, many(w.hosts), many(w.updated), many(w.available), label(w.state),
      w.until ? countdown(w.until) : w.hold && w.state !== "Done" && "when promoted",
    ],
  })));
}

/**
 * @param {string} title
 * @param {string} text
 */
function logExcerpt(title, text) {
  return h("div", { class: "excerpt" }, h("p", { class: "quiet" }, title), h("pre", { tabindex: 0, role: "region", "aria-label": title }, text));
}

/** @param {{cause: string, host?: string, log?: string, logError?: string}} failure */
export function failureSection({ cause, host, log, logError }) {
  return h("section", { class: "failure" }, h("h2", {}, "Cause of the failure"), h("p", {}, cause),
    log && logExcerpt(`Last lines of the log on ${host}`, log),
    logError && h("p", { class: "quiet" }, `Cannot read the log of the failed pod: ${logError}`));
}

/**
 * @param {Comparison[]} comparisons
 * @param {number} [omitted] the number of further hosts
 */
export function comparisonSection(comparisons, omitted = 0) {
  return h("section", {}, h("h2", {}, "Old and new pods"), comparisons.map(comparison),
    omitted > 0 && h("p", { class: "quiet" }, `Not shown: ${count(omitted, "host")}.`));
}

/** @param {Comparison} c */
function comparison({ host, at, rows, lines, error }) {
  return h("div", { class: "comparison", "data-key": host },
    h("h3", {}, h("a", { href: hostLink(host) }, host), at && h("span", { class: "quiet" }, " compared ", ago(at))),
    rows ? table(["Signal", "Old pod", "New pod", "Result"], rows.map(signalRow)) : h("p", { class: "quiet" }, `Cannot read the comparison: ${error}`),
    lines && logExcerpt(`Last error lines on ${host}`, lines.join("\n")));
}

/** @param {Signal} s */
const signalRow = (s) => ({ cells: [s.signal, s.old, s.new, s.isAnomaly ? h("strong", { class: "bad" }, s.result) : s.result] });

/**
 * settingsSection lists the settings of a protected DaemonSet by their source.
 * @param {{annotation: string, value: string, source: string}[]} settings
 */
export function settingsSection(settings) {
  const sources = Object.entries({ DaemonSet: "Set by this DaemonSet", Default: "Defaults of the fleet" });
  return h("section", {}, h("h2", {}, "Protection"), h("dl", { class: "facts" }, sources.map(([source, title]) => {
    const shown = settings.filter((s) => s.source === source && s.annotation !== "picket.io/protect");
    const items = shown.map((s) => h("li", {}, `${s.annotation.replace("picket.io/", "")}: `, h("strong", {}, s.value)));
    return items.length > 0 && h("div", {}, h("dt", {}, title), h("dd", {}, h("ul", { class: "labels" }, items)));
  })));
}
