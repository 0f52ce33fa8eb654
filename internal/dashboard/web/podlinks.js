// What surrounds a pod: its owner, its host, and the pod that replaces it.

import { h } from "./dom.js";
import { cellLink } from "./field.js";
import { fleet } from "./live.js";
import { hostLink, jobLink, setLink } from "./words.js";
import { nameOf } from "./workload.js";

/** @typedef {{metadata: {namespace: string, ownerReferences?: {kind: string, name: string}[]}, spec: {nodeName?: string}}} Pod */

const picture = /** @type {{hosts: string[] | null, nodes: string, sets: {key: string, cells: string}[]}} */ (fleet);

/** @param {Pod} pod */
export const ownerOf = (pod) => pod.metadata.ownerReferences?.find((o) => o.kind === "DaemonSet" || o.kind === "Job");

/**
 * hostIndex returns the position of the pod's host in the live picture, or -1.
 * @param {Pod} pod
 */
const hostIndex = (pod) => picture.hosts?.indexOf(pod.spec.nodeName ?? "") ?? -1;

/** @param {Pod} pod */
export const isUnreachable = (pod) => picture.nodes[hostIndex(pod)]?.toLowerCase() === "s";

/** @param {Pod} pod */
export function breadcrumb(pod) {
  const { namespace } = pod.metadata;
  const host = pod.spec.nodeName;
  const owner = ownerOf(pod);

  /** @type {unknown[]} */
  const parts = [namespace];
  if (owner) {
    const key = `${namespace}/${owner.name}`;
    parts[0] = h("a", { href: owner.kind === "Job" ? jobLink(key) : setLink(key) }, nameOf(key));
  }
  if (host) parts.push(h("a", { href: hostLink(host) }, host));
  return parts;
}

/**
 * successorLink leads to the pod that a DaemonSet runs on the same host at the time of the click. It is null if no pod follows.
 * @param {Pod} pod
 */
export function successorLink(pod) {
  const owner = ownerOf(pod);
  if (owner?.kind !== "DaemonSet") return null;

  const key = `${pod.metadata.namespace}/${owner.name}`;
  const cell = picture.sets.find((s) => s.key === key)?.cells[hostIndex(pod)];
  if (!cell || cell === "-") return null;

  const host = pod.spec.nodeName;
  return h("p", {}, h("a", { href: cellLink(key, host) }, `View the current pod of ${owner.name} on ${host}`));
}
