// Keeps a page up to date while its subject changes, is deleted or cannot be reached. Only render draws, and only from the page's state.

import { h, show } from "./dom.js";
import { ask } from "./live.js";
import { ago } from "./time.js";
import { badge } from "./workload.js";
import { YamlPanel } from "./yaml.js";

/**
 * @template Answer
 * @typedef {object} Subject
 * @property {string} path of its data below data/
 * @property {{name: string, namespace?: string}} names
 * @property {string} [noun] its kind, if it is an object of the API. Such a subject has YAML, and can be deleted.
 * @property {boolean} [hasUsage]
 * @property {() => string} seen returns what the live picture of the fleet shows of the subject
 * @property {(answer: Answer, usage: unknown) => unknown[]} build
 * @property {(last: Answer) => Remains} [remains]
 */

/**
 * Remains is what a page still shows of a deleted subject.
 * @typedef {{above?: unknown[], content?: unknown[]}} Remains
 */

/**
 * State is the last definite result of a request. A page is "refused" if the subject was never found, or if the user may not see it.
 * @template Answer
 * @typedef {{name: "loading"} | {name: "refused", message: string} | {name: "present" | "deleted", answer: Answer, at: string}} State
 */

// These times are in milliseconds. A page polls because the live picture lacks events, usage and most fields.
const pollInterval = 5000;
const minRest = 500;
const requestTimeout = 30_000;

/** @template Answer */
export class Page {
  #root = h("div", { class: "object" });
  #subject;
  #yaml;
  #timer;
  #ended = new AbortController();

  /** @type {State<Answer>} */
  #state = { name: "loading" };
  /** why the last request had no definite result, or "" */
  #trouble = "";
  /** @type {unknown} */
  #usage;

  /** @type {string | undefined} the result of seen at the start of the last request */
  #seen;
  #isBusy = false;
  #isDue = false;

  /**
   * @param {HTMLElement} main
   * @param {Subject<Answer>} subject
   */
  constructor(main, subject) {
    this.#subject = subject;
    this.#yaml = subject.noun ? new YamlPanel({ kind: subject.path, ...subject.names }) : undefined;
    this.#timer = setInterval(() => document.hidden || this.look(), pollInterval);

    main.replaceChildren(this.#root);
    this.#render();
    if (subject.hasUsage) this.#measure();
  }

  title() {
    return this.#subject.names.name;
  }

  /** draw is called when the live picture has changed. */
  draw() {
    if (this.#subject.seen() !== this.#seen) this.look();
  }

  /** look requests the subject. It then rests for twice as long as that took, which limits the load on the agent. */
  async look() {
    this.#isDue = this.#isBusy;
    if (this.#isBusy || this.#ended.signal.aborted) return;

    this.#isBusy = true;
    this.#seen = this.#subject.seen();
    const began = performance.now();
    await this.#load();

    setTimeout(() => {
      this.#isBusy = false;
      if (this.#isDue) this.look();
    }, Math.max(minRest, 2 * (performance.now() - began)));
    this.#render();
  }

  end() {
    this.#ended.abort();
    this.#yaml?.end();
    clearInterval(this.#timer);
  }

  /** @param {string} path */
  #ask(path) {
    const signal = AbortSignal.any([this.#ended.signal, AbortSignal.timeout(requestTimeout)]);
    return ask(`data/${path}?${new URLSearchParams(this.#subject.names)}`, { signal });
  }

  async #load() {
    try {
      const answer = await this.#ask(this.#subject.path);
      this.#state = { name: "present", answer, at: new Date().toISOString() };
      this.#trouble = "";
      this.#yaml?.refresh();
    } catch (error) {
      this.#fail(/** @type {Error & {status?: number}} */ (error));
    }
  }

  /** @param {Error & {status?: number}} error has no status if no response has arrived */
  #fail({ status, message }) {
    const state = this.#state;
    const reason = status ? message : "the dashboard does not respond";
    const isForbidden = status === 401 || status === 403;
    this.#trouble = "";

    if (isForbidden || !("answer" in state)) this.#state = { name: "refused", message: reason };
    else if (status === 404 && this.#subject.noun) this.#state = { ...state, name: "deleted" };
    else this.#trouble = reason;
  }

  /** Measuring takes a second, so it has its own requests. */
  async #measure() {
    this.#usage = await this.#ask("usage").catch(() => null); // a pod that does not run has no usage
    if (this.#ended.signal.aborted) return;

    setTimeout(() => this.#measure(), pollInterval);
    this.#render();
  }

  #render() {
    if (!this.#ended.signal.aborted) show(this.#root, this.#troubleNote(), this.#content());
  }

  #troubleNote() {
    if (!this.#trouble) return null;
    const age = this.#state.name === "present" && [" It was last updated ", ago(this.#state.at), "."];
    return h("p", { class: "outdated" }, h("span", { role: "status" }, `Cannot update this page: ${this.#trouble}.`), age);
  }

  #content() {
    const state = this.#state;
    const { names, noun, build, remains } = this.#subject;

    switch (state.name) {
      case "loading":
        return h("p", { class: "quiet" }, "Loading…");
      case "refused":
        return [top(names.name, "", []), h("p", { class: "refusal" }, state.message)];
      case "present":
        return [build(state.answer, this.#usage), this.#yaml?.element];
      case "deleted": {
        const { above, content } = remains?.(state.answer) ?? {};
        return [top(names.name, badge("", "deleted", `This ${noun} no longer exists.`), [], above), content];
      }
    }
  }
}

/**
 * top returns the head of a page.
 * @param {string} name
 * @param {unknown} state
 * @param {unknown} actions
 * @param {unknown[]} [above] the parts of the breadcrumb
 */
export function top(name, state, actions, above = []) {
  return h("div", { class: "top" },
    h("nav", { "aria-label": "Breadcrumb" }, h("a", { href: "#/" }, "Fleet"), above.map((a) => [" / ", a])),
    h("h1", {}, name), h("div", { class: "status" }, state), h("div", { class: "actions" }, actions));
}
