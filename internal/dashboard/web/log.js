// The log section of a pod's page. It follows the output of one container.

import { h, show } from "./dom.js";
import { LogLines } from "./loglines.js";
import { withToken } from "./session.js";
import { count, many } from "./words.js";

/** @typedef {{name: string, containerID?: string, state?: {running?: object}}} ContainerStatus */

export class LogView {
  #lines = new LogLines();
  #previous = h("input", { type: "checkbox" });
  #search = h("input", { type: "search", "aria-label": "Search the log", placeholder: "Search the log", autocomplete: "off", spellcheck: "false" });
  #download = h("a", { class: "button", title: "Download the complete log" }, "Download");
  #matches = h("span", { class: "quiet" });
  #note = h("p", { class: "quiet", role: "status" });
  #request = new AbortController();
  #listeners = new AbortController();
  /** @type {Record<string, string>} the container IDs by name; every restart creates a new container */
  #ids = {};
  /** @type {string | undefined} */
  #shownID;
  /** @type {"reading" | "ended" | "suspended"} */
  #state = "ended";
  #pod;
  #container;

  /**
   * @param {string} namespace
   * @param {string} name
   * @param {string[]} containers
   */
  constructor(namespace, name, containers) {
    this.#pod = { namespace, name };
    this.#container = h("select", { "aria-label": "Container" }, containers.map((c) => h("option", { value: c }, c)));
    this.element = h("section", { "data-own": true, "data-key": "log" },
      h("div", { class: "tools" }, h("h2", {}, "Log"), containers.length > 1 && this.#container,
        h("label", {}, this.#previous, " Previous container (before the last restart)"), this.#search, this.#download, this.#matches),
      this.#lines.element, this.#note);
    // A hidden tab releases its connection, because a browser has only six connections for all tabs.
    document.addEventListener("visibilitychange", () => (document.hidden ? this.#request.abort() : this.#read()), { signal: this.#listeners.signal });
    this.#container.addEventListener("change", () => this.#replace());
    this.#previous.addEventListener("change", () => this.#replace());
    this.#search.addEventListener("input", () => {
      this.#lines.search(this.#search.value);
      this.#showCount();
    });
  }

  /**
   * update takes the statuses of the containers. It resumes a suspended log, and reloads a log that has ended if the container has
   * restarted or is still running.
   * @param {ContainerStatus[]} statuses
   */
  update(statuses) {
    const name = this.#container.value;
    this.#ids = Object.fromEntries(statuses.map((s) => [s.name, s.containerID ?? ""]));
    const isRunning = statuses.some((s) => s.name === name && s.state?.running);
    const hasRestarted = !this.#previous.checked && this.#ids[name] !== this.#shownID;

    if (this.#state === "reading") return;
    const mayContinue = this.#state === "suspended" || (isRunning && !this.#previous.checked);
    this.#state = "ended";
    this.#setControls(true);

    // A pod whose host does not respond may lack the ID, which is no reason to drop its lines.
    if (hasRestarted && this.#ids[name]) this.#replace();
    else if (hasRestarted || mayContinue) this.#read();
  }

  /**
   * suspend stops reading until the next update, and keeps the lines.
   * @param {string} note
   */
  suspend(note) {
    this.#state = "suspended";
    this.#request.abort();
    this.#setControls(false);
    show(this.#note, note);
  }

  end() {
    this.#listeners.abort();
    this.#request.abort();
  }

  /** @param {boolean} isAvailable whether the pod can be asked for a log */
  #setControls(isAvailable) {
    this.#container.disabled = !isAvailable;
    this.#previous.disabled = !isAvailable;
    this.#download.hidden = !isAvailable;
  }

  /** replace drops the lines, and reads the log of another container. */
  #replace() {
    this.#lines.clear();
    this.#showCount();
    this.#read();
  }

  /** read requests the log. The present lines and their note stay until the first output arrives. */
  async #read() {
    if (document.hidden || this.#state === "suspended") return;
    const [container, previous] = [this.#container.value, this.#previous.checked];
    this.#state = "reading";
    this.#shownID = this.#ids[container];
    this.#request.abort();
    const { signal } = (this.#request = new AbortController());
    if (this.#lines.count().all === 0) show(this.#note);

    const url = withToken(`data/log?${new URLSearchParams({ ...this.#pod, container, previous: String(previous) })}`);
    this.#download.href = `${url}&download=true`;
    this.#download.download = `${this.#pod.name}_${container}${previous ? "_previous" : ""}.log`;
    const note = await this.#stream(`${url}&follow=${!previous}`, signal).then(
      () => (previous ? "" : "The log has ended. It reloads when the container runs again."),
      (e) => e.message,
    );
    if (signal.aborted) return;
    show(this.#note, note || null);
    this.#state = "ended";
  }

  /**
   * @param {string} url
   * @param {AbortSignal} signal
   */
  async #stream(url, signal) {
    const response = await fetch(url, { signal });
    if (!response.ok || !response.body) throw new Error((await response.text()).trim());

    const reader = response.body.pipeThrough(new TextDecoderStream()).getReader();
    for (let isFirst = true; ; isFirst = false) {
      const { done, value } = await reader.read();
      if (done || signal.aborted) return;

      if (isFirst) {
        this.#lines.clear(); // the response repeats the last lines
        show(this.#note);
      }
      this.#lines.append(value);
      this.#showCount();
    }
  }

  #showCount() {
    const { all, shown } = this.#lines.count();
    this.#matches.textContent = this.#search.value ? `Found in ${many(shown)} of the last ${count(all, "line")}` : "";
  }
}
