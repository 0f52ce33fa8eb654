// The field of a large fleet: a column for each host, with a cell for itself and one for each daemon set. A canvas draws 100,000 of them at once.

import { cellsOf } from "./choose.js";
import { show } from "./dom.js";
import { fleet } from "./live.js";
import { hostLink, hostStates, setLink, stateOf } from "./words.js";

const sizes = [14, 12, 10, 8, 6, 5, 4, 3];
const bandGap = 8;

// cellSize is the largest with which the field has little more than one screen.
export function cellSize(hosts, sets, width) {
  return sizes.find((size) => Math.ceil(hosts / Math.floor(width / size)) * (sets * size + bandGap) < 1200) ?? 3;
}

let colors;
// readColors takes the colors from the style sheet, which knows whether it is dark.
export function readColors() {
  const style = getComputedStyle(document.documentElement);
  colors = Object.fromEntries(["a", "o", "u", "f", "s", "c", "b", "-", " "].map((l) => [l, style.getPropertyValue(`--cell-${{ "-": "none", " ": "none" }[l] ?? l}`).trim()]));
  colors.mark = style.getPropertyValue("--cell-mark").trim();
}

// paint draws the hosts of a group, if they have changed since.
export function paint(canvas, hosts, sets, size, width) {
  const perBand = Math.max(1, Math.floor(width / size));
  const band = sets.length * size + bandGap;
  const [across, down] = [Math.min(hosts.length, perBand) * size, Math.ceil(hosts.length / perBand) * band - bandGap];
  const rows = sets.map((s) => cellsOf(s, hosts).cells);
  const scale = window.devicePixelRatio || 1;
  Object.assign(canvas, { hosts, sets, perBand });
  canvas.where = (i, row) => ({ x: (i % perBand) * size, y: Math.floor(i / perBand) * band + row * size, size });
  canvas.at = (x, y) => {
    const row = Math.floor((y % band) / size);
    const at = Math.floor(y / band) * perBand + Math.floor(x / size);
    return row < sets.length && x < across && hosts[at] !== undefined ? { host: hosts[at], set: sets[row] } : null;
  };
  const drawn = [across, down, size, scale, colors.a, ...rows].join("|");
  if (canvas.drawn === drawn) return;
  Object.assign(canvas, { drawn, width: across * scale, height: down * scale }); // which also clears it
  canvas.style.width = `${across}px`;
  canvas.style.height = `${down}px`;
  const g = canvas.getContext("2d");
  g.scale(scale, scale);
  const above = []; // cells that are more than a color come last
  rows.forEach((row, r) => {
    for (let from = 0, to; from < row.length; from = to) {
      const end = Math.min(row.length, (Math.floor(from / perBand) + 1) * perBand);
      for (to = from + 1; to < end && row[to] === row[from]; ) to++;
      const [x, y] = [(from % perBand) * size, Math.floor(from / perBand) * band + r * size];
      if (row[from] === "a" || (size < 7 && "oucb".includes(row[from]))) {
        g.fillStyle = colors[row[from]];
        g.fillRect(x, y, (to - from) * size, size);
      } else for (let k = 0; k < to - from; k++) above.push([row[from], x + k * size, y]);
    }
  });
  const gap = size > 4 ? 1 : 0;
  for (let x = size - gap; gap && x < across; x += size) g.clearRect(x, 0, gap, down);
  for (let y = 0; gap && y < down; y += band) for (let r = 1; r <= sets.length; r++) g.clearRect(0, y + r * size - gap, across, gap);
  for (const [letter, x, y] of above) {
    g.fillStyle = colors[letter];
    cell(g, letter, x, y, size - gap);
  }
}

// What is wrong in a large fleet has cells of this size at least.
const seen = 7;

// cell draws a shape for each state, so that colors are not needed to tell them apart.
function cell(g, letter, x, y, size) {
  if (letter === "-" || letter === " ") {
    if (size > 4) g.fillRect(x + size / 2 - 1, y + size / 2 - 1, 2, 2);
    return;
  }
  if (size < 6) return g.fillRect(x - (seen - size) / 2, y - (seen - size) / 2, seen, seen);
  const third = size / 3;
  g.fillRect(x, y, size, size);
  g.save();
  g.fillStyle = g.strokeStyle = colors.mark;
  g.lineWidth = Math.max(1.2, size / 8);
  g.beginPath();
  if (letter === "f") {
    g.moveTo(x + third * 0.8, y + third * 0.8);
    g.lineTo(x + size - third * 0.8, y + size - third * 0.8);
    g.moveTo(x + size - third * 0.8, y + third * 0.8);
    g.lineTo(x + third * 0.8, y + size - third * 0.8);
    g.stroke();
  } else if (letter === "s") g.fillRect(x + third * 0.7, y + third * 0.7, size - third * 1.4, size - third * 1.4);
  else if (letter === "u") g.fillRect(x, y + third, size, third);
  else if (letter === "b") g.fillRect(x + third, y, third, size);
  else if (letter === "c") for (const bar of [0.7, 1.8]) g.fillRect(x + third * bar, y + third * 0.7, third / 2, size - third * 1.4);
  else g.fillRect(x + third, y + third, third, third);
  g.restore();
}

// textOf describes a cell.
export function textOf({ host, set }) {
  const letter = fleet.nodes[host];
  const state = `${hostStates[letter.toLowerCase()]}${letter === letter.toLowerCase() ? "" : ", cordoned"}`;
  return `${fleet.hosts[host]}${state === "ready" && set.key ? "" : ` (${state})`}${set.key && `, ${set.key}: ${stateOf[set.cells[host]].name}`}`;
}

// linkOf leads to what a cell shows.
export const linkOf = ({ host, set }) => (set.key ? cellLink(set.key, fleet.hosts[host]) : hostLink(fleet.hosts[host]));

// follow shows what is below the pointer, and leads there.
export function follow(root, tip) {
  const found = (e) => {
    const canvas = e.target.closest?.("canvas");
    const box = canvas?.getBoundingClientRect();
    return canvas?.at?.(e.clientX - box.left, e.clientY - box.top);
  };
  root.addEventListener("pointermove", (e) => {
    const at = found(e);
    tip.hidden = !at;
    if (!at) return;
    show(tip, textOf(at));
    tip.style.left = `${Math.min(e.clientX + 12, window.innerWidth - tip.offsetWidth - 8)}px`;
    tip.style.top = `${e.clientY + 16}px`;
  });
  root.addEventListener("pointerleave", () => (tip.hidden = true));
  root.addEventListener("click", (e) => {
    const at = found(e);
    if (at) location.hash = linkOf(at);
  });
}

// cellLink leads to the pod of a daemon set on a host.
export const cellLink = (key, host) => `${setLink(key)}/on/${encodeURIComponent(host)}`;
