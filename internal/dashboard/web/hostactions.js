// The buttons that stop, start and restart one daemon on one host.

import { h } from "./dom.js";

/**
 * hostActions returns the buttons that fit the state of a daemon on a host.
 * @param {string} namespace
 * @param {string} name of the DaemonSet
 * @param {{host: string, state?: string, pod?: string, stop?: object}} daemon
 */
export function hostActions(namespace, name, { host, state, pod, stop }) {
  /** @param {string} verb */
  const button = (verb) => h("button", {
    type: "button", "aria-label": `${verb} ${name} on ${host}`,
    "data-action": verb.toLowerCase(), "data-namespace": namespace, "data-name": name, "data-host": host,
  }, verb);

  if (stop || state === "Stopped") return [button("Start")];
  return pod ? [button("Restart"), " ", button("Stop")] : [];
}
