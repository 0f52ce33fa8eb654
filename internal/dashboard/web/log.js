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
  #ended = true;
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
    this.#container.addEventListener("change", () => this.#read());
    this.#previous.addEventListener("change", () => this.#read());
    this.#search.addEventListener("input", () => {
      this.#lines.search(this.#search.value);
      this.#showCount();
    });
  }

  /**
   * update takes the statuses of the containers. It reloads a log that has ended if the container has restarted or is still running.
   * @param {ContainerStatus[]} statuses
   */
  update(statuses) {
    const name = this.#container.value;
    this.#ids = Object.fromEntries(statuses.map((s) => [s.name, s.containerID ?? ""]));
    const running = statuses.some((s) => s.name === name && s.state?.running);
    if (this.#ended && !this.#previous.checked && (running || this.#ids[name] !== this.#shownID)) this.#read();
  }

  end() {
    this.#listeners.abort();
    this.#request.abort();
  }

  async #read() {
    if (document.hidden) return;
    const [container, previous] = [this.#container.value, this.#previous.checked];
    this.#ended = false;
    this.#shownID = this.#ids[container];
    this.#request.abort();
    const { signal } = (this.#request = new AbortController());
    this.#lines.clear();
    this.#showCount();
    this.#note.textContent = "";
    const url = withToken(`data/log?${new URLSearchParams({ ...this.#pod, container, previous: String(previous) })}`);
    this.#download.href = `${url}&download=true`;
    this.#download.download = `${this.#pod.name}_${container}${previous ? "_previous" : ""}.log`;
    const note = await this.#stream(`${url}&follow=${!previous}`, signal).then(
      () => (previous ? "" : "The log has ended. It reloads when the container runs again."),
      (e) => e.message,
    );
    if (signal.aborted) return;
    show(this.#note, note);
    this.#ended = true;
  }

  /**
   * @param {string} url
   * @param {AbortSignal} signal
   */
  async #stream(url, signal) {
    const response = await fetch(url, { signal });
    if (!response.ok || !response.body) throw new Error((await response.text()).trim());
    for (const reader = response.body.pipeThrough(new TextDecoderStream()).getReader(); ;) {
      const { done, value } = await reader.read();
      if (done || signal.aborted) return;
      this.#lines.append(value);
      this.#showCount();
    }
  }

  #showCount() {
    const { all, shown } = this.#lines.count();
    this.#matches.textContent = this.#search.value ? `Found in ${many(shown)} of the last ${count(all, "line")}` : "";
  }
}
