// The problems and notes of the fleet. The style sheet limits the height of the list, so that the hosts stay on the first screen.

import { h } from "./dom.js";
import { fleet } from "./live.js";
import { age, withTimes } from "./time.js";
import { count, jobLink, many, podLink, setLink } from "./words.js";
import { hostLinks } from "./workload.js";

/**
 * @typedef {object} Problem
 * @property {string} title
 * @property {string} reason
 * @property {string} message
 * @property {number} count the number of hosts, which may be more than are listed
 * @property {string[]} [hosts]
 * @property {string[]} [details]
 * @property {string} [logLine]
 * @property {string} [daemonSet]
 * @property {string} [job]
 * @property {string} [pod]
 * @property {string} [since]
 * @property {string} [command]
 * @property {Moment[]} [times]
 */
/** @typedef {{message: string, command?: string, times?: Moment[]}} Note */
/** @typedef {import("./time.js").Moment} Moment */

const maxProblems = 100;
const maxHosts = 5;

/**
 * problemList returns a section even if it is empty, so that the elements after it keep their position and their focus.
 * @param {{problems: Problem[], notes: Note[]}} summary
 * @param {boolean} expanded whether the user has removed the limit of the height
 */
export function problemList({ problems, notes }, expanded) {
  const all = [problems.length > 0 && count(problems.length, "problem"), notes.length > 0 && count(notes.length, "note")].filter(Boolean).join(" and ");
  return h("section", { class: expanded ? "problems expanded" : "problems", "aria-label": "Problems and notes", hidden: !all },
    h("ul", { tabindex: 0 },
      problems.slice(0, maxProblems).map(problem),
      problems.length > maxProblems && h("li", {}, `${many(problems.length - maxProblems)} more problems are not shown.`, command("picket status -o yaml")),
      notes.map((n) => h("li", { class: "notice" }, h("p", {}, h("strong", {}, "Note: "), withTimes(n.message, n.times)), n.command && command(n.command)))),
    h("button", { type: "button", id: "expand", "aria-expanded": String(expanded) }, expanded ? "Show less" : `Show all${all && ` (${all})`}`));
}

/** @param {Problem} p */
function problem(p) {
  const sets = /** @type {{key: string, times?: Moment[]}[]} */ (fleet.sets);
  const times = [p.times ?? [], sets.find((s) => s.key === p.daemonSet)?.times ?? []].flat();
  return h("li", { "data-key": `${p.daemonSet} ${p.job} ${p.reason} ${p.hosts?.[0]}` },
    h("p", { class: "where" },
      h("strong", { class: "title" }, p.title), " ",
      p.job && h("a", { href: jobLink(p.job) }, p.job),
      p.daemonSet && h("a", { href: setLink(p.daemonSet) }, p.daemonSet), p.daemonSet && p.count > 0 && " on ",
      hostLinks(p.hosts ?? [], p.count, maxHosts),
      p.since && h("span", { class: "quiet" }, " for ", age(p.since)),
      addsToTitle(p) && h("span", { class: "quiet" }, " · ", p.reason)),
    h("p", {}, withTimes(p.message, times), p.pod && p.daemonSet && [" ", h("a", { href: podLink(p.daemonSet.split("/")[0], p.pod) }, "View pod")]),
    p.logLine && h("p", {}, "Last log line: ", h("samp", {}, p.logLine)),
    p.details?.map((text) => h("p", {}, withTimes(text, times))),
    p.command && command(p.command));
}

/**
 * addsToTitle reports whether the reason adds information to the title. Users look up reasons in the manual.
 * @param {Problem} p
 */
const addsToTitle = ({ reason, title }) => reason !== "Other" && !title.replaceAll(" ", "").toLowerCase().includes(reason.toLowerCase());

/**
 * command shows a command with a button that copies it.
 * @param {string} text
 */
export function command(text) {
  return h("p", { class: "command" }, h("code", {}, text), h("button", { type: "button", "data-copy": text, "aria-label": `Copy: ${text}` }, "Copy"));
}
