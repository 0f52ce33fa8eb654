// The names and formats of states and amounts.

// states are those of a pod on a host, the worst first. The marks tell them apart without colors.
export const states = [
  { letter: "f", name: "failing", mark: "✕" },
  { letter: "s", name: "unreachable", mark: "?" },
  { letter: "c", name: "cordoned", mark: "‖" },
  { letter: "b", name: "rebooting", mark: "↓" },
  { letter: "u", name: "starting or stopping", mark: "↻" },
  { letter: "o", name: "old revision", mark: "◦" },
  { letter: "a", name: "available", mark: "✓" },
  { letter: "-", name: "not placed", mark: "·" },
  { letter: " ", name: "loading", mark: "" },
];
export const stateOf = Object.fromEntries(states.map((s) => [s.letter, s]));

export const hostStates = { r: "ready", n: "not ready", s: "unreachable", b: "rebooting" };

// hostCells has the states of hosts as letters of states.
export const hostCells = (nodes) => nodes.replaceAll("r", "a").replaceAll("R", "c").replaceAll(/n/gi, "f").replaceAll("S", "s").replaceAll("B", "b");

export const many = new Intl.NumberFormat("en").format;
export const count = (n, one) => `${many(n)} ${one}${n === 1 ? "" : "s"}`;
export const inOrder = new Intl.Collator("en", { numeric: true }).compare;

const units = { n: 1e-9, u: 1e-6, m: 1e-3, "": 1, k: 1e3, M: 1e6, G: 1e9, T: 1e12, Ki: 2 ** 10, Mi: 2 ** 20, Gi: 2 ** 30, Ti: 2 ** 40 };

// quantity is the number of one of Kubernetes' amounts, such as 250m or 64Mi.
export function quantity(text) {
  const [, number, unit] = /^([\d.]+)([a-zA-Z]*)$/.exec(text ?? "") ?? [];
  return number === undefined ? NaN : number * (units[unit] ?? NaN);
}
export const cores = (text) => (Number.isNaN(quantity(text)) ? "" : `${+quantity(text).toFixed(2)} CPU`);
export function bytes(text) {
  const n = quantity(text);
  if (Number.isNaN(n)) return "";
  return n < 2 ** 30 ? `${Math.round(n / 2 ** 20)} MiB` : `${(n / 2 ** 30).toFixed(1)} GiB`;
}

export const hostLink = (name) => `#/host/${encodeURIComponent(name)}`;
export const setLink = (key) => `#/daemonset/${key.split("/").map(encodeURIComponent).join("/")}`;
export const jobLink = (key) => `#/job/${key.split("/").map(encodeURIComponent).join("/")}`;
export const podLink = (namespace, name) => `#/pod/${encodeURIComponent(namespace)}/${encodeURIComponent(name)}`;
