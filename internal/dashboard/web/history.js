// The changes of the fleet's DaemonSets, as picket history lists them.

import { h } from "./dom.js";
import { fleet } from "./live.js";
import { Page, top } from "./page.js";
import { table } from "./table.js";
import { dateOf } from "./time.js";
import { setLink } from "./words.js";
import { nameOf } from "./workload.js";

/** @typedef {{user: string, commit?: string}} Claim */

/**
 * @typedef {object} Change
 * @property {string} time
 * @property {string} namespace
 * @property {string} daemonSet
 * @property {number} [revision]
 * @property {string} [user]
 * @property {string} [file]
 * @property {Claim} [clientClaim]
 * @property {string[]} changed
 * @property {string} outcome
 * @property {string} [cause]
 */

/** @param {HTMLElement} main */
export function historyView(main) {
  return new Page(main, { path: "history", names: { name: "History" }, seen: () => JSON.stringify(fleet.sets), build: historyPage });
}

/** @param {{limit: number, changes: Change[], warnings?: string[]}} list */
function historyPage({ limit, changes, warnings = [] }) {
  return [
    top("History", h("p", { class: "quiet" }, `The fleet keeps its last ${limit} changes of DaemonSets.`), []),
    warnings.map((text) => h("p", { "data-key": text }, h("strong", {}, "Warning: "), text)),
    changes.length === 0 ? h("p", { class: "quiet" }, "No changes yet.")
      : table(["Time", "DaemonSet", "Revision", "By", "Outcome", "Change"], changes.map(row).reverse()),
  ];
}

/** @param {Change} c */
function row(c) {
  const key = `${c.namespace}/${c.daemonSet}`;
  return {
    cells: [
      h("span", { class: "number" }, dateOf(c.time)), h("a", { href: setLink(key) }, nameOf(key)), c.revision,
      [c.file ?? c.user, c.clientClaim && claimLine(c.clientClaim)],
      h("span", { class: c.cause && "bad" }, c.outcome), [c.changed.join("; "), c.cause && h("div", {}, `Cause: ${c.cause}`)],
    ],
  };
}

/** @param {Claim} claim */
function claimLine({ user, commit }) {
  return h("div", { class: "quiet" }, `Client's claim: by ${user}`, commit && `, commit ${commit}`);
}
