// Building blocks. Everything from the daemon enters the page as text nodes, never as markup.

// The row limit of each list until it is opened. Items with problems sort first. A phone shows few
// conditions, so that its first screen has the holder.
const SHOWN = {
  get conditions() { return innerWidth < 576 ? 2 : 6; },
  instances: 6, failovers: 5, servers: 10, reals: 8, tracked: 8, events: 6,
};
// A long list opens in steps, because all its rows are drawn again at each refresh.
const STEP = 100;

const $ = id => document.getElementById(id);
// How many more rows the reader has opened, by list.
const opened = new Map();

// The daemon's messages have commands and settings in backticks.
const withCode = text => text.split(/`([^`]+)`/).map((part, nth) => nth % 2 ? tag('code', '', part) : part);

function tag(name, classes, ...children) {
  const element = document.createElement(name);
  element.className = classes;
  element.append(...children.filter(Boolean).flatMap(child => typeof child === 'string' ? withCode(child) : child));
  return element;
}

function withAttributes(element, attributes) {
  for (const [name, value] of Object.entries(attributes)) element.setAttribute(name, value);
  return element;
}

const titled = (element, text) => withAttributes(element, { title: text.replaceAll('`', '') });
const span = (classes, ...children) => tag('span', classes, ...children);
const div = (classes, ...children) => tag('div', classes, ...children);
const row = (classes, ...children) => div(`row ${classes}`, ...children);
const bold = text => tag('b', '', text);
// A link sets the filter, which is kept in the URL.
const link = name => withAttributes(tag('a', '', bold(name)), { href: `#${encodeURIComponent(name)}` });
const pill = (tone, text) => span(`pill end ${tone}`, text);
const note = (tone, text) => text && span(`wide note ${tone}`, text);
const bar = (tone, percent) => withAttributes(div(`bar ${tone}`), { style: `width: ${percent}%` });
const opener = (key, rows, text) => withAttributes(tag('button', '', text), { 'data-list': key, 'data-rows': rows });

// Changes only the nodes that differ, so that the selection, the focus and tooltips stay.
function update(parent, children) {
  const shown = [...parent.childNodes];
  children.forEach((fresh, nth) => {
    const old = shown[nth];
    if (!old) return parent.append(fresh);
    if (old.isEqualNode(fresh)) return;
    if (!fresh.attributes || old.nodeName !== fresh.nodeName) return old.replaceWith(fresh);
    old.getAttributeNames().filter(name => !fresh.hasAttribute(name)).forEach(name => old.removeAttribute(name));
    for (const { name, value } of fresh.attributes) old.setAttribute(name, value);
    update(old, [...fresh.childNodes]);
  });
  shown.slice(children.length).forEach(old => old.remove());
}

const show = (id, ...children) => update($(id), [...div('', ...children).childNodes]);

// What a list without rows says. `all` are its items before the filter.
const whyEmpty = (all, text) => all.length ? 'Nothing matches the filter.' : text;

function list(key, items, limit, draw, empty) {
  if (!items.length) return [empty && span('dim', empty)];
  const more = opened.get(key) ?? 0, rest = items.length - limit - more;
  return [
    ...items.slice(0, limit + more).flatMap(item => draw(item)),
    rest > 0 && opener(key, more + STEP, rest > STEP ? `Show ${STEP} of ${rest} more` : `Show ${rest} more`),
    more > 0 && items.length > limit && opener(key, 0, 'Show fewer'),
  ];
}

const natural = new Intl.Collator('en', { numeric: true }).compare;
const byName = items => items.toSorted((left, right) => natural(left.name, right.name));
const troubleFirst = (items, isTrouble) => [...items.filter(isTrouble), ...items.filter(item => !isTrouble(item))];
const matches = (...texts) => texts.join(' ').toLowerCase().includes($('filter').value.trim().toLowerCase());
const some = names => names.slice(0, 3).join(', ') + (names.length > 3 ? ` and ${names.length - 3} more` : '');

function length(ms) {
  if (ms < 1000) return `${ms} ms`;
  if (ms < 60e3) return `${(Math.floor(ms / 100) / 10).toFixed(1)} s`;
  return ms < 7200e3 ? `${Math.round(ms / 60e3)} min` : `${Math.round(ms / 3600e3)} h`;
}

// Times are shown in UTC, like those in the daemon's log and in events.
function time(unixMs) {
  const [day, clock] = new Date(unixMs).toISOString().slice(0, 19).split('T');
  const isToday = day === new Date().toISOString().slice(0, 10);
  return titled(tag('time', '', isToday ? clock : `${day.slice(5)} ${clock}`), `${day} ${clock} UTC`);
}

