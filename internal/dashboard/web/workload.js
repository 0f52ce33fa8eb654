// What the lists and the pages of DaemonSets and Jobs share: names, states, colors and bars.

import { h } from "./dom.js";
import { withTimes } from "./time.js";
import { hostLink, many, stateOf } from "./words.js";

/**
 * nameOf leaves out the namespace default, as kubectl does.
 * @param {string} key "namespace/name"
 */
export const nameOf = (key) => key.replace(/^default\//, "");

/**
 * hostLinks returns links to the first hosts, and the number of the others.
 * @param {string[]} names
 * @param {number} total the number of hosts, which may be more than are named
 * @param {number} limit
 */
export function hostLinks(names, total, limit) {
  return [names.slice(0, limit).map((name, i) => [i > 0 && ", ", h("a", { href: hostLink(name) }, name)]), total > limit && ` and ${many(total - limit)} more`];
}

/**
 * badge shows a state in a few words, and its explanation beside it.
 * @param {string} tone the class for its color
 * @param {string} state
 * @param {string} [message]
 * @param {import("./time.js").Moment[]} [times] see withTimes
 */
export const badge = (tone, state, message, times) => [h("p", { class: `badge ${tone}` }, state), message && h("p", {}, withTimes(message, times))];

/**
 * toneOf returns the class for the color of a DaemonSet.
 * @param {{state: string, desired: number, available: number}} rollout
 * @param {string} cells
 */
export function toneOf({ state, desired, available }, cells) {
  if (state === "Blocked" || state === "RolledBack" || cells.includes("f") || (desired > 0 && available === 0 && state !== "WaitingForReboot")) return "bad";
  return state === "Complete" ? "good" : "busy";
}

/**
 * bar shows how many hosts are in which state.
 * @param {Record<string, number>} n by the letter of a state
 * @param {Record<string, string>} [names] of the states, if they are not those of a DaemonSet's pods
 */
export function bar(n, names) {
  const shown = ["a", "o", "u", "b", "f", "s"].filter((l) => n[l]);
  const total = shown.reduce((sum, l) => sum + n[l], 0) || 1;
  const widths = shown.map((l) => Math.max(3, (n[l] / total) * 100)); // a single host among thousands stays visible
  let x = 0;
  const text = shown.map((l) => `${many(n[l])} ${names?.[l] ?? stateOf[l].name}`).join(", ") || "no pods";
  return h("svg", { class: "bar", viewBox: `0 0 ${widths.reduce((sum, width) => sum + width, 0) || 100} 8`, preserveAspectRatio: "none", role: "img", "aria-label": text },
    shown.map((l, i) => {
      const width = widths[i];
      x += width;
      return h("rect", { class: `cell-${l}`, x: x - width, y: 0, width, height: 8 });
    }));
}
