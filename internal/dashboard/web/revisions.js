// The revisions of a DaemonSet, and their differences.

import { h } from "./dom.js";
import { ago } from "./time.js";

/** @typedef {{configMap: string, key?: string, lines?: string[], note?: string}} Change */
/** @typedef {{from: number, to: number, lines: string[], error?: string, contents?: Change[]}} Diff */
/**
 * @typedef {object} Revision
 * @property {number} number
 * @property {string} [created]
 * @property {boolean} [restored]
 * @property {number} [restoredFrom]
 * @property {boolean} [failed]
 * @property {string} [cause]
 * @property {string[]} images
 * @property {Diff} [diff]
 */

/**
 * revisionList shows the revisions, the newest first. The changes of the newest revision are expanded.
 * @param {Revision[]} revisions
 */
export function revisionList(revisions) {
  return h("section", {}, h("h2", {}, "Revisions"), h("ol", { class: "revisions" }, revisions.map((r, i) => h("li", { "data-key": r.number },
    h("div", { class: "tools" },
      h("h3", {}, `Revision ${r.number}`, i === 0 && " (current)", r.failed && h("span", { class: "bad" }, " (failed)")), h("span", {}, r.images.join(", ")),
      r.restored && h("span", { class: "quiet" }, "restored", r.restoredFrom && ` from revision ${r.restoredFrom}`),
      r.created && h("span", { class: "quiet" }, "created ", ago(r.created)), r.cause && h("span", { class: "quiet" }, r.cause)),
    r.diff && h("details", { open: i === 0 }, h("summary", {}, `Changes from revision ${r.diff.from}`), diffView(r.diff))))));
}

/**
 * diffView shows the changes of the pod template, and then those of the ConfigMaps.
 * @param {Diff} diff
 */
export function diffView({ from, to, lines, error, contents = [] }) {
  const range = `from revision ${from} to revision ${to}`;
  const isSame = !error && lines.length === 0;
  return h("div", {},
    error && note(error),
    isSame && contents.length === 0 && note("The pod templates are identical."),
    lines.length > 0 && linesView(lines, `Changes ${range}`),
    contents.map((change) => changeView(change, range)));
}

/**
 * @param {Change} change
 * @param {string} range
 */
function changeView({ configMap, key, lines, note: text }, range) {
  const object = configMap.startsWith("secret:") ? configMap.replace("secret:", "Secret ") : `ConfigMap ${configMap}`;
  const title = `${object}${key ? `, key ${key}` : ""}`;
  return h("div", {}, h("p", {}, h("strong", {}, title)), lines && linesView(lines, `Changes of ${title} ${range}`), text && note(text));
}

/** @param {string} text */
const note = (text) => h("p", { class: "quiet" }, text);

/**
 * @param {string[]} lines
 * @param {string} label
 */
function linesView(lines, label) {
  return h("pre", { class: "diff", tabindex: 0, role: "region", "aria-label": label }, lines.map((line) => {
    if (line === "@") return h("span", { class: "quiet" }, "  …\n");
    return h(line[0] === "+" ? "ins" : line[0] === "-" ? "del" : "span", {}, `${line[0]} ${line.slice(1)}\n`);
  }));
}
