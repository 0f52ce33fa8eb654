// Leads a keyboard through the field of a large fleet. Of its 100,000 cells only the present one is an element: a link in a grid.

import { h } from "./dom.js";
import { linkOf, textOf } from "./field.js";
import { fleet } from "./live.js";

let at = { host: "", set: "" }; // where the keys have led; it is kept while another view is shown

// keys lead over so many hosts, daemon sets and lines of hosts.
const keys = {
  ArrowLeft: [-1, 0, 0], ArrowRight: [1, 0, 0], Home: [-Infinity, 0, 0], End: [Infinity, 0, 0],
  ArrowUp: [0, -1, 0], ArrowDown: [0, 1, 0], PageUp: [0, 0, -1], PageDown: [0, 0, 1],
};

// cursor returns the grid, the one stop of the tab key for all cells.
export function cursor() {
  const grid = h("div", { class: "cursor", role: "grid", "aria-label": "Hosts and DaemonSets. Use the arrow keys to select a cell, and Enter to open it.", "data-own": true },
    h("div", { role: "row" }, h("div", { role: "gridcell" }, h("a"))));
  grid.addEventListener("keydown", (e) => {
    if (e.altKey || e.ctrlKey || e.metaKey || !keys[e.key]) return;
    e.preventDefault(); // the page scrolls to the cell
    place(grid.parentElement, e.key);
  });
  return grid;
}

const within = (n, all) => Math.min(Math.max(n, 0), all.length - 1);

// onLine returns the column that is so many lines below another one, or the last of that line if it is shorter. Each group begins a line.
function onLine(hosts, column, lines) {
  const starts = hosts.flatMap(({ canvas, i }, at) => (i % canvas.perBand ? [] : at));
  const line = starts.findLastIndex((start) => start <= column);
  const to = within(line + lines, starts);
  return Math.min(starts[to] + column - starts[line], (starts[to + 1] ?? hosts.length) - 1);
}

// place puts the cursor on its cell or, after a key, on another one.
export function place(root, key) {
  const canvases = [...root.querySelectorAll("canvas")];
  const hosts = canvases.flatMap((canvas) => canvas.hosts.map((host, i) => ({ canvas, host, i })));
  const { sets } = canvases[0];
  const [right, down, lines] = keys[key] ?? [0, 0, 0];
  const column = onLine(hosts, within(within(hosts.findIndex(({ host }) => fleet.hosts[host] === at.host), hosts) + right, hosts), lines);
  const row = within(within(sets.findIndex((s) => s.key === at.set), sets) + down, sets);
  const { canvas, host, i } = hosts[column];
  const cell = { host, set: sets[row] };

  const grid = root.querySelector(".cursor");
  const old = grid.querySelector("a");
  const link = key ? h("a") : old; // screen readers tell of an element that gets the focus, not of one that changes
  link.href = linkOf(cell);
  link.ariaLabel = textOf(cell);
  old.parentElement.ariaColIndex = column + 1;
  old.parentElement.parentElement.ariaRowIndex = row + 1;
  const { x, y, size } = canvas.where(i, row);
  const [left, top] = [canvas.offsetLeft + x, canvas.offsetTop + y];
  Object.assign(link.style, { left: `${left}px`, top: `${top}px`, width: `${size}px`, height: `${size}px` });
  link.className = left > grid.offsetWidth / 2 ? "right" : ""; // the text beside it stays on the page
  if (!key) return;
  at = { host: fleet.hosts[host], set: cell.set.key };
  old.replaceWith(link);
  link.focus();
}
