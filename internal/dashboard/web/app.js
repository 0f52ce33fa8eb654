// Leads from an address to a view, and keeps the frame around it.

import { parseAddress } from "./address.js";
import { h, show, visible } from "./dom.js";
import { ask, connect, fleet, onChange } from "./live.js";
import { fleetView } from "./fleet.js";
import { historyView } from "./history.js";
import { jobView } from "./jobs.js";
import { daemonSetView, hostView, onHostView, podView } from "./object.js";
import { dismissQuestion, question } from "./question.js";
import { updateTimes } from "./time.js";

const main = document.getElementById("main");
const search = document.getElementById("search");
let view;

function viewOf(address) {
  const [kind, ...names] = address.parts;
  if (kind === "history") return historyView(main);
  if (kind === "host" && names.length === 1) return hostView(main, ...names);
  if (kind === "daemonset" && names.length === 2) return daemonSetView(main, ...names);
  if (kind === "daemonset" && names.length === 4) return onHostView(main, names[0], names[1], names[3]);
  if (kind === "job" && names.length === 2) return jobView(main, ...names);
  if (kind === "pod" && names.length === 2) return podView(main, ...names);
  return fleetView(main, address, go);
}

// go changes the fleet's address by some of its parameters.
function go(changes) {
  const here = address.parts.length === 0;
  const query = here ? address.query : new URLSearchParams();
  for (const [key, value] of Object.entries(changes)) {
    if (value === "" && key !== "group") query.delete(key);
    else query.set(key, value);
  }
  const text = query.toString();
  history[here ? "replaceState" : "pushState"](null, "", `#/${text && "?"}${text}`);
  arrive(false);
}

let address;
function arrive(moved) {
  const before = address?.parts.join("/");
  address = parseAddress(location.hash);
  if (before === address.parts.join("/") && view.move) view.move(address);
  else {
    dismissQuestion();
    view?.end();
    view = viewOf(address);
  }
  if (document.activeElement !== search) search.value = address.query.get("q") ?? "";
  draw();
  if (moved) {
    window.scrollTo(0, 0);
    main.focus({ preventScroll: true });
  }
}

function draw() {
  if (!document.hidden) view.draw();
  const name = fleet.sum?.fleet ?? "";
  document.title = visible([view.title(), name, "picket"].filter(Boolean).join(" · "));
  show(document.getElementById("fleet-name"), name);
  const state = document.getElementById("state");
  const text = !fleet.connected ? `Not connected${fleet.trouble && `: ${fleet.trouble}`}` : fleet.trouble ? `Data may be outdated: ${fleet.trouble}` : "Live";
  show(state, text);
  state.className = text === "Live" ? "live" : "old";
}

let typed;
search.addEventListener("input", () => {
  clearTimeout(typed);
  typed = setTimeout(() => go({ q: search.value.trim() }), 120);
});
search.form.addEventListener("submit", (e) => e.preventDefault());
document.addEventListener("keydown", (e) => {
  if (e.key === "/" && !/^(INPUT|SELECT|TEXTAREA)$/.test(document.activeElement.tagName)) {
    e.preventDefault();
    search.focus();
  }
});

document.querySelector(".skip").addEventListener("click", (e) => {
  e.preventDefault(); // the address says what is shown
  main.focus();
});

document.addEventListener("click", async (e) => {
  const button = e.target.closest("button");
  if (button?.dataset.copy) {
    try {
      await navigator.clipboard.writeText(button.dataset.copy);
      button.textContent = "Copied";
    } catch { // browsers have it only over HTTPS and on localhost
      getSelection().selectAllChildren(button.previousElementSibling);
      button.textContent = "Press Ctrl-C";
    }
    setTimeout(() => (button.textContent = "Copy"), 1500);
  }
  if (button?.dataset.action) question(button.dataset, button.textContent, () => view.look?.());
});

addEventListener("hashchange", () => arrive(true));
matchMedia("(prefers-color-scheme: dark)").addEventListener("change", draw);
document.addEventListener("visibilitychange", draw);
onChange(draw);
setInterval(() => document.hidden || updateTimes(), 1000);
arrive(false);
connect();

const roles = { "picket:admins": "admin", "picket:operators": "operator", "picket:viewers": "viewer" };
ask("data/me").then(({ username, groups }) => {
  const role = Object.keys(roles).find((g) => groups?.includes(g));
  show(document.getElementById("me"), username, role && h("span", { class: "quiet" }, ` ${roles[role]}`));
}, () => {});
