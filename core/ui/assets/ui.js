// Updates pages in place and adds keyboard control. Pages and forms also work without this script.
//
// `follow` requests the current page again with `?index=`. The server answers when the page has
// changed. `morph` then applies the new HTML with few changes to the document, so that the focus,
// the scroll position, selected rows and open menus stay.

const root = document.documentElement;
const $ = (selector, within = document) => within.querySelector(selector);
const $$ = (selector, within = document) => [...within.querySelectorAll(selector)];
/** Creates an element. */
const make = (name, props = {}, ...children) => {
  const element = Object.assign(document.createElement(name), props);
  element.append(...children);
  return element;
};
/** Reads a preference of the user, or sets it to `value`. */
const preference = (key, value) => {
  try {
    return value === undefined ? localStorage.getItem(key) : localStorage.setItem(key, value);
  } catch {
    return null;
  }
};

// Updating the page in place

/** Attributes that the user changes, and that an update must not overwrite. */
const OWNED = new Set(["open", "aria-selected"]);
const isSame = (a, b) => a.nodeName === b.nodeName && (a.id || "") === (b.id || "");
const isEdited = (element) =>
  element === document.activeElement && element.matches("input:not([type=checkbox]), textarea, select");

/** The first of `at` and its later siblings that is of the same kind. A note above a table can come and go. */
function nextLike(child, at) {
  while (at && !isSame(at, child)) at = at.nextSibling;
  return at;
}

/** Changes the element `old` into `next`, and keeps its child elements where possible. */
function morph(old, next) {
  if (old.nodeType !== Node.ELEMENT_NODE) {
    if (old.data !== next.data) old.data = next.data;
    return;
  }
  if (old.hasAttribute("data-keep") || isEdited(old)) return;
  const changed = old.dataset.state && next.dataset.state && old.dataset.state !== next.dataset.state;
  for (const { name } of [...old.attributes])
    if (!next.hasAttribute(name) && !OWNED.has(name)) old.removeAttribute(name);
  for (const { name, value } of next.attributes)
    if (!OWNED.has(name) && old.getAttribute(name) !== value) old.setAttribute(name, value);
  if (changed) requestAnimationFrame(() => old.classList.add("changed"));
  let at = old.firstChild;
  for (const child of [...next.childNodes]) {
    const same =
      child.id ? [...old.children].find((it) => isSame(it, child)) : nextLike(child, at);
    if (!same) old.insertBefore(child, at);
    else {
      if (same === at) at = at.nextSibling;
      else old.insertBefore(same, at);
      morph(same, child);
    }
  }
  while (at) {
    const gone = at;
    at = at.nextSibling;
    gone.remove();
  }
}

function parse(html) {
  const page = new DOMParser().parseFromString(html, "text/html");
  prepare(page);
  return page;
}
const load = async (url, request) => parse(await (await fetch(url, request)).text());

/** Takes these parts from the page `next`. */
function show(next, ...parts) {
  const focused = document.activeElement;
  for (const part of parts) if ($(part, next)) morph($(part), $(part, next));
  document.title = next.title;
  // A row that moves to another place loses the focus.
  if (focused.isConnected && focused !== document.activeElement) focused.focus({ preventScroll: true });
}

// The server writes absolute times and the address `localhost:8500`, so that all users get the same page.
// The script replaces them by ages and by the address of this page.

let skew = 0; // The server's clock minus the local clock, in milliseconds.
let index = performance
  .getEntriesByType("navigation")[0]
  ?.serverTiming?.find((it) => it.name === "index")?.description;

function prepare(page = document) {
  for (const it of $$("[data-address]", page))
    it.textContent = location.protocol === "https:" ? location.origin : location.host;
  for (const it of $$("[data-address-flag]", page)) it.textContent = addressFlag();
  for (const it of $$("[data-host]", page)) it.textContent = location.hostname.replace(/[[\]]/g, "");
  const number = Number(index).toLocaleString("en").replaceAll(",", "\u2009");
  for (const it of $$("[data-index]", page)) it.textContent = index ? `· index ${number}` : "";
  for (const time of $$("time", page)) {
    const seconds = (Date.now() + skew - Date.parse(time.dateTime)) / 1000;
    const [size, unit] = [
      [86400, "d"],
      [3600, "h"],
      [60, "min"],
    ].find(([it]) => it <= Math.abs(seconds)) ?? [1, "s"];
    const age = `${Math.max(0, Math.floor(seconds / size))} ${unit}${"ago" in time.dataset ? " ago" : ""}`;
    const text = seconds < -5 ? `in ${Math.round(-seconds / size)} ${unit}` : age; // Clocks differ a little.
    if (time.textContent === text) continue;
    time.title = new Date(time.dateTime).toLocaleString();
    time.textContent = text;
  }
  // Health history is drawn in minutes since 1970. Move the visible window, so that it ends now.
  const end = Math.floor((Date.now() + skew) / 60000) + 10; // A problem that has just begun needs room.
  for (const day of $$("svg.day", page)) day.setAttribute("viewBox", `${end - 1440} 0 1440 12`);
}
/** Without the flag, a command would ask the agent of the user's machine, which may be in another cluster. */
function addressFlag() {
  if (["http://localhost:8500", "http://127.0.0.1:8500"].includes(location.origin)) return "";
  return /^[\w.:/-]+$/.test(location.origin) ? ` -http-addr=${location.origin}` : ` -http-addr='${location.origin}'`;
}
prepare();
setInterval(prepare, 10000);

// A browser opens at most six connections to a server, so only visible pages keep a request open.

let stop = new AbortController();
let endPause = () => {};

async function follow() {
  let wait = 1000;
  for (let live; (live = $(".live")); ) {
    const every = live.dataset.every * 1000;
    if (every && !stop.signal.aborted) await pause(every); // The content changes all the time.
    while (document.hidden)
      await new Promise((seen) =>
        document.addEventListener("visibilitychange", seen, { once: true }),
      );
    const url = new URL(location);
    if (index && !every) {
      url.searchParams.set("index", index);
      url.searchParams.set("wait", "10s"); // The index does not cover the navigation and other side notes.
    }
    stop = new AbortController();
    try {
      const answer = await fetch(url, { signal: AbortSignal.any([stop.signal, AbortSignal.timeout(45000)]) });
      const html = await answer.text();
      // A refusal replaces the page, so that it does not outlast the token.
      const isRefused = answer.status === 403 && html.includes("<main");
      if (!answer.headers.has("X-Consul-Index") && !isRefused) throw answer.status;
      index = answer.headers.get("X-Consul-Index");
      skew = Date.parse(answer.headers.get("Date")) - Date.now() || 0;
      show(parse(html), "main", ".side");
      includeAll();
      if ($("[data-unconfirmed]")) index = undefined;
      wait = 500; // Limits the rate in datacenters that change constantly.
    } catch {
      if (stop.signal.aborted) continue;
      const indicator = $(".live:not(.lost)");
      indicator?.classList.add("lost");
      if (indicator) indicator.textContent = `Not live since ${new Date().toLocaleTimeString()}, trying again`;
      wait = Math.min(wait * 2, 10000);
      index = undefined; // The next response ends the warning, also without a change.
    }
    if (!every) await pause(wait);
  }
}
const pause = (ms) =>
  new Promise((done) => {
    endPause = done;
    setTimeout(done, ms);
  });
document.addEventListener("visibilitychange", () => document.hidden && stop.abort());
follow();

/** Shows the list with other parameters, without another entry in the browser's history. */
function showList(url) {
  history.replaceState(null, "", url);
  index = undefined;
  stop.abort();
  endPause();
}

// The consumers of a service or a folder are a page of their own, because a server has to ask all agents for them.

async function include(place, url) {
  place.dataset.asked = "";
  place.replaceChildren(make("p", { className: "soft", role: "status" }, "Asking the agents…"));
  const page = await load(url).catch(() => null);
  const content = page && $("#included", page);
  if (content) return place.replaceChildren(...content.childNodes);
  const details = make("a", { href: "?consumers" }, "Show why");
  place.replaceChildren(make("p", { role: "status" }, "Unknown: the agents could not be asked. ", details));
}
function includeAll() {
  for (const place of $$("[data-include]:not([data-asked])")) include(place, place.dataset.include);
}
includeAll();

// The first page has a row for each datacenter, which is taken from the first page of that datacenter.

/** The cells after the name. */
async function statusCells(url) {
  const unknown = (...problem) => [
    ...[1, 2, 3, 4].map(() => make("td", {}, "unknown")),
    make("td", { className: "fill" }, ...problem),
  ];
  const silent = () => unknown(make("span", { className: "crit-ink" }, "It does not answer."));
  try {
    // A datacenter without a leader answers when it has waited for one.
    const answer = await fetch(url, { signal: AbortSignal.timeout(20000) });
    if (answer.status === 403 || answer.redirected) return unknown("Unknown: it refuses this token.");
    if (!answer.ok) return silent();
    const page = parse(await answer.text());
    const cells = $$("#own-datacenter td", page).slice(1);
    // Release 0.4.0 has no such row.
    const verdict = $(".verdicts .note", page);
    if (cells.length) return cells;
    return verdict ? unknown($(".s", verdict), " ", $("b", verdict).textContent) : unknown("Unknown");
  } catch {
    return silent();
  }
}

/** Asks for the row that has waited longest, again and again. */
async function followDatacenters() {
  for (;;) {
    const due = $$("[data-status]").filter((it) => (it.dueAt ?? 0) <= Date.now());
    const [row] = due.sort((a, b) => (a.dueAt ?? 0) - (b.dueAt ?? 0));
    if (!row || document.hidden) {
      await new Promise((done) => setTimeout(done, 500));
      continue;
    }
    row.dueAt = Infinity;
    const cells = await statusCells(row.dataset.status);
    $("tr", row).replaceChildren($("td", row), ...cells);
    row.dueAt = Date.now() + 5000;
  }
}
// Silent datacenters must leave connections for the page itself.
if ($(".verdicts")) for (let count = 0; count < 3; count++) followDatacenters();

// The tree of keys shows the open one.
const opened = $(".tree [aria-current]");
if (opened) $(".tree ul").scrollTop = opened.offsetTop - $(".tree ul").clientHeight / 2;

// Filters follow the input.

let typed;
function filter(form) {
  const fields = [...new FormData(form)].filter(([, value]) => value);
  showList(`?${new URLSearchParams(fields)}`);
}
document.addEventListener("input", (event) => {
  if (!event.target.matches("form:not([data-plain]) [data-filter]")) return;
  clearTimeout(typed);
  typed = setTimeout(filter, 150, event.target.form);
});
document.addEventListener("submit", (event) => {
  if (!event.target.matches("form.filter:not([data-plain])")) return;
  event.preventDefault();
  filter(event.target);
});

// Questions before actions are pages. The script shows their form in a dialog.

function showDialog(label, content) {
  const dialog = make("dialog", { ariaLabel: label, onclose: () => dialog.remove() }, content);
  document.body.append(dialog);
  dialog.showModal();
}

async function ask(url) {
  const form = await load(url).then((page) => $("#question", page), () => null);
  if (!form) return location.assign(url); // The page explains the error.
  closeMenus();
  if (!$("dialog")) showDialog($("h1", form).textContent, form);
  includeAll();
}
document.addEventListener("submit", (event) => {
  if (!event.target.matches("[data-ask]")) return;
  event.preventDefault();
  ask(`?${new URLSearchParams(new FormData(event.target, event.submitter))}`);
});

function closeMenus() {
  for (const menu of $$("details.menu[open]")) {
    menu.open = false;
    $("summary", menu).focus();
  }
}

// Copying. Browsers offer `navigator.clipboard` only over TLS and on localhost.

async function copy(button) {
  const text = button.dataset.copy || button.previousElementSibling.textContent;
  await (navigator.clipboard?.writeText(text) ?? Promise.reject()).catch(() => {
    const area = make("textarea", { value: text, className: "vh" });
    button.after(area);
    area.select();
    document.execCommand("copy");
    area.remove();
    button.focus();
  });
  button.dataset.done = "";
  setTimeout(() => delete button.dataset.done, 1200);
}

// The theme follows the operating system until the user chooses one.

const THEMES = ["", "light", "dark"];

document.addEventListener("click", (event) => {
  const at = (selector) => event.target.closest?.(selector);
  for (const menu of $$("details.menu[open]")) if (!menu.contains(event.target)) menu.open = false;
  if (at("[data-copy]")) copy(at("[data-copy]"));
  if (at("[data-palette]")) (event.preventDefault(), find());
  if (at("a[data-ask]")) (event.preventDefault(), ask(at("a").href));
  if (at("[data-include] .button")) (event.preventDefault(), include(at("[data-include]"), at("a").href));
  if (at("dialog [data-cancel]")) (event.preventDefault(), at("dialog").close());
  if (at("[data-help]")) help();
  if (at("[data-theme-next]")) {
    const next = THEMES[(THEMES.indexOf(root.dataset.theme ?? "") + 1) % THEMES.length];
    preference("theme", next);
    if (next) root.dataset.theme = next;
    else delete root.dataset.theme;
  }
});

// Keyboard shortcuts. Those without Ctrl can be turned off, as WCAG 2.1.4 requires.

const GO = { s: "services", n: "nodes", k: "keys", f: "flags", l: "locks", c: "cluster", a: "access", d: "datacenters" };
let before = "";
document.addEventListener("keydown", (event) => {
  const { key } = event;
  if (key === "Escape") closeMenus();
  if (key === "k" && (event.ctrlKey || event.metaKey)) return (event.preventDefault(), find());
  const isInput = event.target.closest("input:not([type=checkbox]), textarea, select, dialog");
  if (isInput || event.ctrlKey || event.metaKey || event.altKey || preference("keys") === "off") return;
  const control = (row) => row && ($("a.name", row) ?? $("input, a", row));
  const rows = $$("main tbody").filter(control);
  const row = rows.findIndex((it) => it.contains(document.activeElement));
  const actions = {
    "/": find,
    "?": help,
    a: () => {
      if ($("tbody :checked")) return $("#selection button")?.focus();
      $("#actions")?.setAttribute("open", "");
      $("#actions :is(a, button)")?.focus();
    },
    x: () => rows[row] && $("[type=checkbox]", rows[row])?.click(),
    e: () => $("[data-edit]")?.click(),
    f: () => $("[data-filter]")?.focus(),
    j: () => control(rows[Math.min(row + 1, rows.length - 1)])?.focus(),
    k: () => control(rows[Math.max(row - 1, 0)])?.focus(),
  };
  const link = before === "g" && GO[key] && $(`.i-${GO[key]}`)?.closest("a");
  before = key;
  if (link) link.click();
  else if (actions[key]) (event.preventDefault(), actions[key]());
});

function help() {
  const keys = [
    ["/", "or Ctrl K", "search everything"],
    ["f", "", "filter this list"],
    ["j", "and k", "next and previous row"],
    ["x", "", "select this row"],
    ["a", "", "actions for the selected rows, or for this page"],
    ["e", "", "edit this object"],
    ["Ctrl", "and Enter", "save in the editor"],
    ["g", "then s, n, k, f, l, c, a or d", "go to the page with this initial"],
  ];
  const off = make("input", {
    type: "checkbox",
    checked: preference("keys") === "off",
    onchange: () => preference("keys", off.checked ? "off" : "on"),
  });
  const list = make(
    "dl",
    { className: "list" },
    ...keys.flatMap(([key, more, what]) => [
      make("dt", {}, make("kbd", {}, key), ` ${more}`),
      make("dd", {}, what),
    ]),
  );
  const form = make(
    "form",
    { method: "dialog" },
    make("h2", {}, "Keyboard"),
    list,
    make("p", {}, make("label", {}, off, " Turn off single-key shortcuts")),
    make("div", { className: "end" }, make("button", { autofocus: true }, "Close")),
  );
  showDialog("Keyboard", form);
}

// Search for services, nodes, keys and pages: a combobox as in the ARIA Authoring Practices. The results
// are those of the search page.

function find() {
  if ($(".palette") || !$("[data-palette]")) return;
  const list = make("ul", { id: "results", role: "listbox", ariaLabel: "Results" });
  const input = make("input", { type: "text", role: "combobox", ariaLabel: "Search", ariaExpanded: "true" });
  input.placeholder = "Service, instance, address, node or key";
  input.autocomplete = "off";
  input.setAttribute("aria-controls", "results");
  const hint = make("p", {}, "Choose with ", make("kbd", {}, "↑"), make("kbd", {}, "↓"), make("kbd", {}, "Enter"));
  const dialog = make("dialog", { className: "palette", ariaLabel: "Search" }, input, list, hint);
  let chosen = 0;
  const choose = (at) => {
    const options = $$("li", list);
    chosen = (at + options.length) % options.length || 0;
    options.forEach((it, i) => it.setAttribute("aria-selected", i === chosen));
    options[chosen]?.scrollIntoView({ block: "nearest" });
    input.setAttribute("aria-activedescendant", options[chosen]?.id ?? "");
  };
  const search = async () => {
    const url = new URL($("[data-palette]").href);
    const text = input.value;
    url.searchParams.set("q", text);
    const page = await load(url);
    if (text !== input.value) return; // The user has typed more, so these results are outdated.
    const links = $$("#found a", page);
    const options = links.map((link, i) => {
      const href = new URL(link.getAttribute("href"), url);
      const option = make("li", { id: `result-${i}`, role: "option" }, ...link.childNodes);
      option.onclick = () => (location.href = href);
      return option;
    });
    list.replaceChildren(...options);
    choose(0);
  };
  let searched = search();
  input.addEventListener("input", () => (searched = search()));
  input.addEventListener("keydown", (event) => {
    const step = { ArrowDown: 1, ArrowUp: -1 }[event.key];
    if (step) (event.preventDefault(), choose(chosen + step));
    if (event.key === "Enter") (event.preventDefault(), searched.then(() => list.children[chosen]?.click()));
  });
  dialog.addEventListener("close", () => dialog.remove());
  dialog.addEventListener("click", (event) => event.target === dialog && dialog.close());
  document.body.append(dialog);
  dialog.showModal();
}
