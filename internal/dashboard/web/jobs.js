// The list of Jobs in the overview, and the page of one Job.

import { h } from "./dom.js";
import { events } from "./events.js";
import { fleet } from "./live.js";
import { facts, mark } from "./object.js";
import { Page, top } from "./page.js";
import { command } from "./problems.js";
import { table } from "./table.js";
import { age, ago, withTimes } from "./time.js";
import { areWorthShowing, waveTable } from "./update.js";
import { count, hostLink, jobLink, many, podLink } from "./words.js";
import { badge, bar, hostLinks, nameOf } from "./workload.js";

/** @typedef {{desired: number, running: number, succeeded: number, failed: number, missed: number}} Counts */
/** @typedef {Counts & {namespace: string, name: string, created: string, state: string}} JobLine */
/**
 * @typedef {object} JobHost
 * @property {string} node
 * @property {string} state
 * @property {string} [message]
 * @property {number} [exitCode]
 * @property {number} [attempts]
 * @property {string} [pod]
 * @property {string} [since]
 * @property {string} [until]
 */
/** @typedef {{first: JobHost, names: string[], count: number}} JobGroup */
/**
 * @typedef {object} JobReport
 * @property {string} state
 * @property {string} message
 * @property {string} [command]
 * @property {string} [reboot]
 * @property {string} started
 * @property {string} [finished]
 * @property {Counts} counts
 * @property {import("./update.js").Wave[]} [waves]
 * @property {JobHost[] | null} hosts null if there are many
 */

const maxJobs = 20;
const maxGroups = 50;
const maxNames = 5;

/**
 * letters has the state of a cell that looks like each state of a host.
 * @type {Record<string, string>}
 */
const letters = { Waiting: "o", Running: "u", Rebooting: "b", Succeeded: "a", Failed: "f", Interrupted: "f", Missed: "s", NotPlaced: "-" };
const barNames = { a: "succeeded", o: "waiting", u: "active", f: "failed", s: "missed" };

/** @param {Counts} n */
const progress = (n) => bar({ a: n.succeeded, u: n.running, f: n.failed, s: n.missed, o: n.desired - n.succeeded - n.running - n.failed - n.missed }, barNames);

/**
 * @param {string} state
 * @param {Counts} n
 */
function toneOf(state, n) {
  if (["Failed", "Failing"].includes(state) || n.failed + n.missed > 0) return "bad";
  return state === "Complete" ? "good" : "busy";
}

/**
 * countsText returns a text such as " (2 active, 1 failed)", or "".
 * @param {Counts} n
 */
function countsText(n) {
  const parts = Object.entries({ active: n.running, failed: n.failed, missed: n.missed }).filter(([, k]) => k > 0).map(([what, k]) => `${many(k)} ${what}`);
  return parts.length > 0 ? ` (${parts.join(", ")})` : "";
}

/** @param {{until?: string}} waiting a wave or a host */
const deadlineOf = ({ until }) => ({ at: until, isDeadline: true });

/** @param {JobLine[]} jobs */
export function jobList(jobs) {
  if (jobs.length === 0) return null;
  const rows = jobs.slice(0, maxJobs).map((j) => {
    const [key, tone] = [`${j.namespace}/${j.name}`, toneOf(j.state, j)];
    return {
      key,
      cells: [
        h("a", { href: jobLink(key), title: key }, nameOf(key)),
        h("div", { class: "available" }, progress(j), h("span", { class: `number ${tone}` }, `${many(j.succeeded)}/${many(j.desired)}`)),
        h("span", { class: tone === "good" ? "quiet" : tone }, j.state, countsText(j)), j.created && age(j.created),
      ],
    };
  });
  return h("section", { class: "jobs" }, h("h2", {}, "Jobs"), table(["Name", "Succeeded", "State", "Age"], rows),
    jobs.length > maxJobs && [h("p", { class: "quiet" }, `Not shown: ${count(jobs.length - maxJobs, "Job")}.`), command("picket get jobs -A")]);
}

/**
 * @param {HTMLElement} main
 * @param {string} namespace
 * @param {string} name
 */
export function jobView(main, namespace, name) {
  /** @param {{report: JobReport, groups: JobGroup[] | null, events: import("./events.js").EventList | null}} data */
  const build = ({ report: r, groups, events: happened }) => [
    top(name, badge(toneOf(r.state, r.counts), r.state, r.message, r.waves?.map(deadlineOf)), [], [namespace]),
    r.command && command(r.command),
    h("div", { class: "progress" }, progress(r.counts), h("p", { class: "quiet" }, `${many(r.counts.succeeded)} of ${count(r.counts.desired, "host")} succeeded`, countsText(r.counts))),
    facts([["Started", ago(r.started)], ["Finished", r.finished && ago(r.finished)], ["Reboot", r.reboot]]),
    r.waves && areWorthShowing(r.waves) && h("section", {}, h("h2", {}, "Waves"), waveTable(r.waves, ["Finished", "Succeeded"])),
    h("section", {}, h("h2", {}, groups ? "Hosts by state" : "Hosts"), groups ? groupTable(groups) : hostTable(r.hosts ?? [], namespace)),
    events(happened),
  ];
  const seen = () => {
    const summary = /** @type {{jobs?: JobLine[]} | null} */ (fleet.sum);
    return JSON.stringify(summary?.jobs?.find((j) => j.namespace === namespace && j.name === name) ?? null);
  };
  return new Page(main, { path: "job", names: { namespace, name }, noun: "Job", seen, build });
}

/** @param {JobHost} host */
const resultCells = (host) => [host.exitCode, host.attempts, host.since && age(host.since), withTimes(host.message, [deadlineOf(host)])];
const resultColumns = ["Exit code", "Attempts", "Since", "Message"];

/**
 * @param {JobHost[]} hosts
 * @param {string} namespace
 */
function hostTable(hosts, namespace) {
  return table(["Host", "Pod", "State", ...resultColumns], hosts.map((host) => ({
    key: host.node,
    class: host.state === "NotPlaced" ? "quiet" : "",
    cells: [
      [mark(letters[host.state] ?? " "), " ", h("a", { href: hostLink(host.node) }, host.node)],
      host.pod && h("a", { href: podLink(namespace, host.pod) }, host.pod), host.state, ...resultCells(host),
    ],
  })));
}

/** @param {JobGroup[]} groups */
function groupTable(groups) {
  return table(["State", "Hosts", "Names", ...resultColumns], groups.slice(0, maxGroups).map((g) => ({
    cells: [
      [mark(letters[g.first.state] ?? " "), " ", g.first.state], many(g.count),
      hostLinks(g.names, g.count, maxNames),
      ...resultCells(g.first),
    ],
  })));
}
