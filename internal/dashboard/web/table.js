// Tables. On a narrow screen the style sheet shows each row as a block, with the column's name in front of each value.

import { h } from "./dom.js";

/**
 * table returns a table. The first cell of a row is its header.
 * @param {string[]} columns
 * @param {{cells: unknown[], key?: string, class?: string}[]} rows
 */
export function table(columns, rows) {
  return h("table", { class: "list" },
    h("thead", {}, h("tr", {}, columns.map((name) => h("th", { scope: "col", "data-column": name }, name)))),
    h("tbody", {}, rows.map((row) => h("tr", { "data-key": row.key, class: row.class }, row.cells.map((cell, i) =>
      h(i === 0 ? "th" : "td", { scope: i === 0 && "row", "data-column": columns[i] }, cell === "" ? null : cell))))));
}
