// The editor is a text area with transparent text in front of an element that shows it in colour. The
// server checks the text and compares it with the value. This script runs after `ui.js`.

const TOKEN =
  /(?<o>(?<!\S)(?:#|\/\/).*)|(?<k>"(?:\\.|[^"\\\n])*"(?=\s*:)|[\w.-]+(?=\s*[:={]|[ \t]+"))|(?<v>"(?:\\.|[^"\\\n])*"?|'[^'\n]*'?)|(?<n>\b(?:true|false|null)\b|-?\b\d[\d.]*\b)/g;
function paint(text) {
  let at = 0;
  const parts = [];
  for (const found of text.matchAll(TOKEN)) {
    const [kind] = Object.entries(found.groups).find(([, it]) => it !== undefined);
    parts.push(text.slice(at, found.index), make("span", { className: kind }, found[0]));
    at = found.index + found[0].length;
  }
  return [...parts, text.slice(at) + "\n"];
}

const editor = $("[data-editor]");
const [text, syntax] = [$("textarea", editor), $("select", editor)];
let isSent = false;
let nextReview;
let reviews = 0;

/** Shows errors and changes. It repeats, because another user may change the key. */
async function review() {
  const number = ++reviews;
  const request = { method: "POST", body: new URLSearchParams(new FormData(editor)) };
  const page = document.hidden ? null : await load(`${editor.action}?do=review`, request).catch(() => null);
  if (number !== reviews || isSent) return;
  if (page && $("#review", page)) show(page, "#review");
  reviewAfter(3000);
}

function reviewAfter(ms) {
  reviews++; // A response on its way is outdated.
  clearTimeout(nextReview);
  nextReview = setTimeout(review, ms);
}

function draw() {
  const isPlain = syntax.value === "Text" || 65536 < text.value.length;
  $("[data-paint]", editor).replaceChildren(...(isPlain ? [`${text.value}\n`] : paint(text.value)));
  $("[data-lines]", editor).textContent = text.value.split("\n").map((_, i) => i + 1).join("\n");
}

editor.addEventListener("input", () => (draw(), reviewAfter(250)));
editor.addEventListener("submit", () => (isSent = true));
editor.addEventListener("keydown", (event) => {
  if (event.key === "Enter" && (event.ctrlKey || event.metaKey)) $("[value=save]", editor).click();
});

// Unlike an assignment to the value, this command keeps the browser's undo.
const insert = (part) => document.execCommand("insertText", false, part);
const lineStart = () => text.value.slice(0, text.selectionStart).lastIndexOf("\n") + 1;

/** Indents at the caret, or each selected line. */
function indent() {
  const step = /^\t/m.test(text.value) ? "\t" : "  ";
  if (text.selectionStart === text.selectionEnd) return insert(step);
  const start = (text.selectionStart = lineStart());
  insert(text.value.slice(start, text.selectionEnd).replace(/^(?=.)/gm, step));
  text.selectionStart = start;
}

let previousKey;
text.addEventListener("keydown", (event) => {
  const isLeaving = previousKey === "Escape"; // The keyboard must be able to leave (WCAG 2.1.2).
  previousKey = event.key;
  // An input method uses these keys itself.
  if (event.isComposing || event.keyCode === 229) return;
  if (event.ctrlKey || event.metaKey || event.altKey || event.shiftKey) return;
  if (event.key === "Tab" && !isLeaving) {
    event.preventDefault();
    indent();
  } else if (event.key === "Enter") {
    event.preventDefault();
    insert(`\n${text.value.slice(lineStart(), text.selectionStart).match(/^[ \t]*/)[0]}`);
  }
});

addEventListener("beforeunload", (event) => !isSent && text.value !== text.defaultValue && event.preventDefault());
draw();
reviewAfter(3000);
