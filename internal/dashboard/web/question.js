// The confirmation dialog of an action. It shows the effect of the action, and whether the user is allowed to run it.

import { h } from "./dom.js";
import { ask } from "./live.js";
import { diffView } from "./revisions.js";

const dialog = document.getElementById("question");
const send = (order) => ask("data/action", { method: "POST", headers: { "Content-Type": "application/json" }, body: JSON.stringify(order) });

let pending; // the order whose confirmation the page has requested last

// dismissQuestion closes the dialog, and drops a confirmation that has not arrived yet.
export function dismissQuestion() {
  pending = undefined;
  dialog.close();
}

// question asks the user to confirm the action of a button, and then runs it. verb is the label of the button.
export async function question({ action, namespace = "", name, host }, verb, done) {
  const order = { action, namespace, name, host };
  pending = order;
  try {
    const q = await send(order);
    if (pending !== order) return;
    tell(q.title, [h("p", {}, q.text), q.exactly && h("p", {}, h("strong", {}, q.exactly)), q.diff && diffView(q.diff), h("p", { class: "quiet" }, "Equivalent command: ", h("code", {}, q.command)), !q.allowed && h("p", { class: "refusal" }, `Permission denied: ${q.reason}.`)], q.allowed && (async () => {
      try {
        const answer = await send({ ...order, sure: true, exactly: q.exactly });
        if (answer.done) tell("Done", [h("p", {}, answer.done)]);
        else dialog.close();
        done();
      } catch (e) {
        tell("The action failed", [h("p", { class: "refusal" }, e.message)]);
      }
    }), verb);
  } catch (e) {
    if (pending === order) tell("The action is not available", [h("p", { class: "refusal" }, e.message)]);
  }
}

function tell(title, text, yes, verb) {
  const go = !yes ? null : h("button", { type: "button", class: "go" }, verb);
  const close = h("button", { type: "button" }, yes ? "Cancel" : "Close");
  dialog.replaceChildren(h("h2", { id: "question-title" }, title), ...text.filter(Boolean), h("p", { class: "buttons" }, close, go));
  close.addEventListener("click", () => dialog.close());
  go?.addEventListener("click", () => {
    go.disabled = true;
    yes();
  });
  if (!dialog.open) dialog.showModal();
  close.focus();
}
