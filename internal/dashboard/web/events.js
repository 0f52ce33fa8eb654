// The events of an object.

import { h } from "./dom.js";
import { table } from "./table.js";
import { age } from "./time.js";
import { many } from "./words.js";

/** @typedef {{name: string, type: string, reason: string, message: string, count: number, last?: string}} EventRow */
/** @typedef {{rows: EventRow[], warnings?: string[]}} EventList */

/** @param {EventList | null} list null if it could not be loaded */
export function events(list) {
  return h("section", {}, h("h2", {}, "Events"), list ? contents(list) : note("The list could not be loaded."));
}

/** @param {EventList} list */
function contents({ rows, warnings = [] }) {
  const isEmpty = rows.length === 0 && warnings.length === 0;
  return [
    isEmpty && note("No events in the last hour."),
    rows.length > 0 && table(["Reason", "Type", "Last Seen", "Count", "Message"], rows.map(row)),
    warnings.map((text) => note(`Warning: ${text}`)),
  ];
}

/** @param {EventRow} event */
function row({ name, type, reason, message, count, last }) {
  const shownType = type === "Normal" ? type : h("strong", { class: "bad" }, type);
  return { key: name, cells: [reason, shownType, last && age(last), many(count), message] };
}

/** @param {string} text */
const note = (text) => h("p", { class: "quiet" }, text);
