// The picture of the fleet, as the server keeps it up to date. old is since when it does not.

import { withToken } from "./session.js";
import { listen } from "./stream.js";

export const fleet = { hosts: null, labels: {}, nodes: "", sets: [], sum: null, trouble: "", connected: false, old: null };

const listeners = new Set();

// onChange calls a function whenever the picture has changed, at most once a frame. It returns a function that ends that.
export function onChange(f) {
  listeners.add(f);
  return () => listeners.delete(f);
}

let due = false;
function changed() {
  if (due) return;
  due = true;
  const tell = () => {
    if (!due) return;
    due = false;
    for (const f of [...listeners]) f();
  };
  requestAnimationFrame(tell);
  setTimeout(tell, 100); // no frames are drawn for a page in the background
}

let again; // restarts the tab's own stream, which it uses if there is no worker
function alone() {
  if (again) again();
  else again = listen(take);
}

export function connect() {
  if (again || !window.SharedWorker) return alone();
  const worker = new SharedWorker(withToken("stream.js"), { type: "module" });
  worker.port.onmessage = ({ data }) => take(data);
  worker.onerror = alone;
  addEventListener("pagehide", () => worker.port.postMessage("closed"), { once: true });
}
addEventListener("pageshow", (e) => e.persisted && connect()); // the browser had kept the page

function take(text) {
  const m = JSON.parse(text);
  fleet.connected = m.lost === undefined;
  if (m.whole) Object.assign(fleet, { trouble: "" }, m.whole);
  if (m.nodes) fleet.nodes = m.nodes;
  if (m.sum) fleet.sum = m.sum;
  if (m.trouble !== undefined) fleet.trouble = m.trouble;
  if (m.lost) fleet.trouble = m.lost;
  for (const s of m.sets ?? []) fleet.sets[fleet.sets.findIndex((old) => old.key === s.key)] = s;
  fleet.old = fleet.connected && !fleet.trouble ? null : (fleet.old ?? new Date());
  changed();
}

// ask gets JSON from the server. Its errors have the text and the status that the API answered.
export async function ask(path, options) {
  const answer = await fetch(withToken(path), options);
  if (!answer.ok) throw Object.assign(new Error((await answer.text()).trim()), { status: answer.status });
  return answer.json();
}
