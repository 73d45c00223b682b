// One tab of Chromium, driven by the DevTools protocol over a pipe.

import { directory, kill, start, until } from "./processes.mjs";

const FLAGS = [
  "--headless", "--disable-gpu", "--disable-quic", "--no-first-run", "--disable-background-networking", "--disable-component-update",
  "--disable-sync", "--host-resolver-rules=MAP * ~NOTFOUND, EXCLUDE 127.0.0.1", "--hide-scrollbars", "--disable-lcd-text", "--remote-debugging-pipe",
  ...(process.getuid?.() === 0 ? ["--no-sandbox"] : []),
];

export class Browser {
  /** @type {string[]} Exceptions of the page, and violations of its security policy. */
  errors = [];
  /** @type {any} */
  #child = start(process.env.CHROMIUM ?? "chromium", [...FLAGS, `--user-data-dir=${directory()}`, "about:blank"], ["ignore", "ignore", "ignore", "pipe", "pipe"]);
  /** @type {((answer: any) => void)[]} By the id of the command. */
  #waiting = [];
  /** @type {string | undefined} */
  #session;

  /** @returns {Promise<Browser>} */
  static async start() {
    const browser = new Browser();
    let rest = "";
    browser.#child.stdio[4].setEncoding("utf8").on("data", (/** @type {string} */ text) => {
      const messages = (rest + text).split("\0");
      rest = messages.pop() ?? "";
      messages.forEach(message => browser.#receive(JSON.parse(message)));
    });
    browser.#child.on("exit", () => browser.#waiting.forEach(answer => answer({ error: { message: "the browser has ended" } })));
    const { targetId } = await browser.send("Target.createTarget", { url: "about:blank" });
    browser.#session = (await browser.send("Target.attachToTarget", { targetId, flatten: true })).sessionId;
    for (const domain of ["Runtime", "Log", "Page"]) await browser.send(`${domain}.enable`);
    await browser.look(1280, "light");
    return browser;
  }

  /** @param {any} message */
  #receive(message) {
    this.#waiting[message.id]?.(message);
    if (message.method === "Runtime.exceptionThrown" || message.params?.entry?.source === "security") this.errors.push(JSON.stringify(message.params));
  }

  /** @type {(method: string, params?: object) => Promise<any>} */
  send(method, params = {}) {
    return new Promise((resolve, reject) => {
      const id = this.#waiting.push(({ result, error }) => error ? reject(new Error(`${method}: ${error.message}`)) : resolve(result)) - 1;
      this.#child.stdio[3].write(`${JSON.stringify({ id, method, params, sessionId: this.#session })}\0`);
    });
  }

  /** @type {(work: (...values: any[]) => unknown, ...values: unknown[]) => Promise<any>} Runs a function in the page. */
  async run(work, ...values) {
    const expression = `(${work})(...${JSON.stringify(values)})`;
    const { result, exceptionDetails } = await this.send("Runtime.evaluate", { expression, returnByValue: true, awaitPromise: true });
    if (exceptionDetails) throw new Error(result.description);
    return result.value;
  }

  /** @type {(address: string, view?: string) => Promise<void>} */
  async open(address, view = "") {
    for (const url of ["about:blank", `http://${address}/${view}`]) await this.send("Page.navigate", { url });
    await this.shows("#sums", /Regions/);
  }

  /** @type {(width: number, scheme: string) => Promise<void>} */
  async look(width, scheme) {
    await this.send("Emulation.setDeviceMetricsOverride", { width, height: 1000, deviceScaleFactor: 1, mobile: false });
    await this.send("Emulation.setEmulatedMedia", { features: [{ name: "prefers-color-scheme", value: scheme }] });
    await this.run(() => new Promise(requestAnimationFrame));
  }

  /** @type {(selector: string) => Promise<string[]>} The texts of the visible elements. */
  texts(selector) {
    return this.run(selector => [...document.querySelectorAll(selector)].filter(found => found.checkVisibility()).map(found => found.innerText), selector);
  }

  /** @type {(selector: string, wanted: RegExp | string) => Promise<unknown>} Waits for a text. */
  shows(selector, wanted) {
    return until(`${selector} shows ${wanted}`, async () => {
      const text = (await this.texts(selector)).join("\n");
      return (typeof wanted === "string" ? text.includes(wanted) : wanted.test(text)) || Promise.reject(new Error([text, ...this.errors].join("\n")));
    });
  }

  /** @type {(selector: string, right?: number, down?: number) => Promise<void>} Clicks at these shares of an element's width and height. */
  async click(selector, right = 0.5, down = 0.5) {
    const box = await this.run(selector => {
      document.querySelector(selector).scrollIntoView({ block: "nearest" });
      return document.querySelector(selector).getClientRects()[0].toJSON();
    }, selector);
    const at = { x: box.x + right * box.width, y: box.y + down * box.height, button: "left", clickCount: 1 };
    for (const type of ["mouseMoved", "mousePressed", "mouseReleased"]) await this.send("Input.dispatchMouseEvent", { type, ...at });
  }

  /** @type {(last: string) => Promise<Buffer>} A PNG of the page, down to an element. */
  async picture(last) {
    const size = await this.run(last => ({ width: innerWidth, height: document.querySelector(last).getBoundingClientRect().bottom + scrollY + 20 }), last);
    const { data } = await this.send("Page.captureScreenshot", { captureBeyondViewport: true, clip: { x: 0, y: 0, scale: 1, ...size } });
    return Buffer.from(data, "base64");
  }

  close() {
    kill(this.#child);
  }
}
