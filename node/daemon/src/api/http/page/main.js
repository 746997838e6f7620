// The verdict, the conditions and the members; and the loop that refreshes the page.

const REFRESH_MS = 2000;
// Data of this age does not count as current.
const OLD_FROM_MS = 3500;
const TONES = { ok: 'good', degraded: 'warning', down: 'error', notice: 'idle' };
const MEMBER_TONES = { up: 'good', drained: 'idle', joining: 'idle', stopping: 'warning', stopped: 'warning', unknown: 'idle' };

// The `status`, the `events` with the latest first, and their time: `now` by the daemon's clock, and
// `asked` by the browser's. The daemon had kept them for `cachedMs`. From `overdueAt` on, they are stale.
let latest = null;
let hasFailed = false;
// The timer of the next refresh, unless a refresh is running.
let nextRefresh = null;

// The conditions but for the notices, worst first.
const faults = status => status.health.conditions.filter(({ severity }) => severity !== 'notice');

function condition({ code, severity, members, instances, reason, remedy, since_unix_ms: since }) {
  const names = all => all.toSorted(natural).slice(0, 3).flatMap((name, nth) => [nth && ', ', link(name)])
    .concat(all.length > 3 && ` and ${all.length - 3} more`);
  const scope = [...names(instances), instances.length && members.length && ' on ', ...names(members)];
  return row('condition', span(`pill ${TONES[severity] ?? 'warning'}`, code === 'member_unreachable' ? 'absent' : severity),
    span('', ...scope, scope.some(Boolean) && ': ', reason, div('dim', `${remedy} · ${code}`, since && ' · since ', since && time(since))));
}

function drawConditions(status) {
  const { verdict, conditions } = status.health, all = faults(status);
  show('banners', all.length > 0 && div(`banner list ${TONES[verdict]}`, ...list('conditions', all, SHOWN.conditions, condition)));
  const notices = conditions.filter(({ severity }) => severity === 'notice'), isOpen = opened.get('notices') > 0;
  const label = `${isOpen ? '▾' : '▸'} ${notices.length} ${notices.length === 1 ? 'notice' : 'notices'}`;
  show('fold', notices.length > 0 && withAttributes(opener('notices', isOpen ? 0 : notices.length, label), { 'aria-expanded': isOpen }));
  show('notices', notices.length > 0 && isOpen && div('banner list idle', ...notices.map(condition)));
}

// A director that finds real servers down is well, unless it is impaired because the others reach them.
const isAboutRealServers = ({ code, severity }) =>
  ['real_server_down', 'real_server_lacks_vip', 'too_few_real_servers'].includes(code) && severity !== 'impaired';

function member(node, status) {
  const isDirector = node.role !== 'witness';
  const state = node.absent ? (node.absent.stopped ? 'stopped' : 'unreachable') : node.state.replace('silent', 'unreachable');
  const holds = status.cluster.may_be_outdated && !node.holds ? 'director' : `holds ${node.holds}`;
  const roles = [isDirector ? holds : 'witness', node.name === status.cluster.leader && 'Raft leader', !node.voter && 'non-voter'];
  const version = node.version ? `version ${node.version}` : node.format && status.nodes.some(other => other.format > node.format) && 'older version';
  const fault = state === 'up' && faults(status).find(found => found.members.includes(node.name) && !isAboutRealServers(found));
  const cannotServe = fault && isDirector && ['down', 'ineligible'].includes(fault.severity);
  return row('pair',
    span('', isDirector && withAttributes(span('swatch'), { style: colour([node.name]) }), link(node.name), ' ',
      span('dim', [node.address, ...roles, version].filter(Boolean).join(' · '))),
    cannotServe ? pill('error', 'fault') : fault ? pill('warning', 'degraded') : pill(MEMBER_TONES[state] ?? 'error', state),
    node.absent && span('wide dim', 'last seen at ', time(node.absent.since_unix_ms)));
}

// Whether the daemon has failed to answer, or its next answer is overdue.
const isStale = () => hasFailed || Date.now() > (latest?.overdueAt ?? Infinity);

// Draws what changes with time alone. A hidden tab shows nothing but the title.
function drawVerdict() {
  const age = latest && Date.now() - latest.asked + latest.cachedMs, ageText = latest && `${Math.floor(age / 1000)} s old`;
  document.body.classList.toggle('stale', isStale());
  if (isStale()) {
    document.title = 'no answer · Leasehold';
    show('verdict', pill('error', 'no answer'));
    show('banners', div('banner error', bold('The daemon does not answer.'), latest && ` This page is ${ageText}.`));
  } else if (latest) {
    const { health, cluster, node } = latest.status;
    document.title = `${health.verdict} · ${node.name} · Leasehold`;
    show('verdict', pill(TONES[health.verdict], health.headline), cluster.pause && ' ', cluster.pause && pill('info', 'paused'));
    show('cluster', `seen from ${node.name} · revision ${cluster.revision} · times in UTC`, age >= OLD_FROM_MS && ` · ${ageText}`);
    drawConditions(latest.status);
  }
}

function draw() {
  drawVerdict();
  if (!latest || document.hidden) return;
  const { status, events } = latest;
  show('members', ...byName(status.nodes).map(peer => member(peer, status)));
  drawInstances(status, events);
  drawServers(status);
  const vips = new Map(status.instances.map(instance => [instance.name, instance.vips]));
  const isWanted = ({ text, instances = [] }) => matches(text, ...instances.flatMap(name => [name, ...vips.get(name) ?? []]));
  drawFailovers(events, isWanted);
  const eventRow = event => row(`event ${event.level}`, time(event.at_unix_ms), span('', event.text));
  show('events', ...list('events', events.filter(isWanted), SHOWN.events, eventRow, whyEmpty(events, 'None so far.')));
}

async function get(path) {
  const answer = await fetch(path, { signal: AbortSignal.timeout(10e3) });
  if (!answer.ok) throw new Error(`${path}: ${answer.status}`);
  return { document: await answer.json(), date: Date.parse(answer.headers.get('date')), cachedMs: 1000 * answer.headers.get('age') };
}

async function refresh(tookBefore = 0) {
  nextRefresh = null;
  const asked = Date.now();
  const answers = await Promise.all(['status.json', 'events.json'].map(get)).catch(() => null);
  // Poll less often if the responses stay slow, as in a large cluster. A single slow one is common in a failover.
  const took = Date.now() - asked, usual = Math.min(took, tookBefore);
  const nextAt = asked + Math.min(10e3, Math.max(REFRESH_MS, 5 * usual));
  if (isStale()) forgetReadings();
  hasFailed = !answers;
  if (answers) {
    const [status, events] = answers.map(answer => answer.document);
    const now = Math.max(answers[0].date || asked, events.at(-1)?.at_unix_ms ?? 0);
    latest = { status, events: events.toReversed(), now, asked, cachedMs: answers[0].cachedMs, overdueAt: nextAt + Math.max(OLD_FROM_MS - REFRESH_MS, 2 * usual) };
    measure(status.virtual_servers, asked);
  }
  nextRefresh = setTimeout(refresh, nextAt - Date.now(), answers ? took : 0);
  draw();
}

function followUrl() {
  $('filter').value = new URLSearchParams(`filter=${location.hash.slice(1)}`).get('filter');
  draw();
}

addEventListener('hashchange', followUrl);
$('filter').addEventListener('input', () => {
  history.replaceState(null, '', `#${encodeURIComponent($('filter').value)}`);
  draw();
});
addEventListener('click', ({ target: { dataset: { list: key, rows } } }) => {
  if (!key) return;
  opened.set(key, Number(rows));
  draw();
});
// A browser slows down the timers of a hidden tab, and may freeze it.
document.addEventListener('freeze', () => document.title = 'Leasehold');
document.addEventListener('visibilitychange', () => {
  draw();
  if (document.hidden || nextRefresh === null) return;
  clearTimeout(nextRefresh);
  refresh();
});
setInterval(drawVerdict, 250);
followUrl();
refresh();
