// Instances with the history of their holders, and failovers.

// The ends of the failover bars' logarithmic scale, and its marks.
const SCALE = [[1, '1 ms'], [100, '0.1 s'], [10e3, '10 s']];
const CAUSES = {
  created: 'newly configured', expired: 'lease expired', daemon_died: 'daemon died',
  stopped: 'former holder stopped', moved: 'moved by an operator', drained: 'former holder drained',
  preempted: 'preempted', balanced: 'rebalanced', yielded: 'yielded to a foreign router',
  unserviceable: 'former holder could not serve', client_check_failed: 'client check failed',
};
const QUALIFIERS = { at_least: 'at least ', about: 'about ', exact: '' };
// The style sheet has this many.
const MEMBER_COLOURS = 6;

const holdersOf = instance => instance.holders ?? [instance.holder].filter(Boolean);
const outageOf = event => event.silent_ms ?? event.closed_ms;

// The style that gives an element the colour of a director. Several or former directors share one.
function colour(names) {
  const directors = byName(latest.status.nodes.filter(node => node.role !== 'witness'));
  const nth = names.length === 1 ? directors.findIndex(node => node.name === names[0]) : -1;
  return `--member: var(${nth < 0 ? '--several' : `--member-${nth % MEMBER_COLOURS}`})`;
}

// Who held an instance from `start` to `now`, oldest first. It undoes `changes`, which has the latest
// first. A term without `holders` is before the instance's time, and one with none is an outage.
function terms(instance, changes, start, now) {
  const all = [];
  let holders = holdersOf(instance), until = now;
  const goBackTo = (instant, who) => {
    const since = Math.min(until, Math.max(start, instant));
    all.push({ since, until, holders: who });
    until = since;
  };
  if (instance.outage_ms && holders.length) goBackTo(now - instance.outage_ms, []);
  for (const change of changes) {
    goBackTo(change.at_unix_ms, holders);
    // Earlier events are of an instance that had the same name.
    if (change.cause === 'created') { holders = []; break; }
    if (change.kind === 'moved') holders = [...holders.filter(name => name !== change.to), change.from].filter(Boolean).sort(natural);
    if (outageOf(change) && holders.length) goBackTo(until - outageOf(change), []);
  }
  if (!changes.length) goBackTo(instance.since_unix_ms, holders);
  goBackTo(start, changes.length && holders.length ? holders : null);
  return all.reverse();
}

function band(all) {
  const term = ({ since, until, holders }) => {
    const who = holders?.join(', ');
    const element = div(!holders ? 'unknown' : who ? 'held' : 'outage', who && span('', who));
    if (holders) titled(element, `${who || 'not served'} from ${time(since).title}, for ${length(until - since)}`);
    return withAttributes(element, { style: `flex: ${Math.max(1, until - since)}; ${colour(holders ?? [])}` });
  };
  return div('wide', div('band', ...all.map(term)), div('scale', time(all[0].since), span('', 'now')));
}

function priorities(instance) {
  const ranked = Object.entries(instance.priorities).filter(([, { configured }]) => configured);
  const text = ([name, { configured, effective }]) =>
    `${name} ${effective ?? configured}${(effective ?? configured) === configured ? '' : ` (configured ${configured})`}`;
  return ranked.length > 0 && `priorities: ${ranked.map(text).join(', ')}`;
}

function instanceRow(instance, state, changes, start) {
  const move = changes.find(event => event.epoch === instance.epoch);
  const why = [CAUSES[instance.cause] ?? instance.cause, move?.author].filter(Boolean).join('; ');
  const outage = instance.outage_ms != null && QUALIFIERS[instance.outage_precision] + length(instance.outage_ms);
  return row('pair',
    span('', link(instance.name), ' ', span('dim', some(instance.vips))),
    instance.unserved ? pill(state === 'unknown' ? 'idle' : 'error', state) : pill(state === 'down' ? 'error' : 'good', `held by ${holdersOf(instance).join(', ')}`),
    !instance.unserved && (instance.holders ? span('dim', 'shared') : span('dim', 'since ', time(instance.since_unix_ms), `: ${why}`)),
    !instance.unserved && instance.next && span('dim end', `next: ${instance.next}`),
    !instance.unserved && instance.no_next != null && titled(span('end note warning', 'next: nobody'), instance.no_next),
    note('error', outage && `${state === 'unknown' ? 'not known to be served' : 'down'} for ${outage}`),
    note('idle', priorities(instance)), note('info', instance.pin && `pinned to ${instance.pin}`),
    state !== 'unknown' && band(terms(instance, changes, start, latest.now)));
}

// `events` has the latest first.
function drawInstances({ health, cluster, instances }, events) {
  const changes = new Map(instances.map(({ name }) => [name, []]));
  // All bands begin together. Moves before the oldest known one may have been forgotten.
  let start = Infinity;
  for (const event of events.filter(({ kind }) => kind === 'moved' || kind === 'lapsed')) {
    for (const name of event.instances) changes.get(name)?.push(event);
    start = event.at_unix_ms - (outageOf(event) ?? 0);
  }
  start = instances.reduce((earliest, { since_unix_ms: since }) => Math.min(earliest, since || Infinity), Math.min(start, latest.now));

  const affected = test => new Set(health.conditions.filter(({ severity }) => test(severity)).flatMap(found => found.instances));
  const down = affected(severity => severity === 'down'), troubled = affected(severity => severity !== 'notice');
  const stateOf = instance => instance.unserved ? (cluster.may_be_outdated ? 'unknown' : 'unserved') : down.has(instance.name) ? 'down' : 'served';
  const named = byName(instances).filter(instance => matches(instance.name, ...holdersOf(instance), ...instance.vips));
  const sorted = troubleFirst(troubleFirst(named, ({ name }) => troubled.has(name)), ({ name }) => down.has(name));
  const draw = instance => instanceRow(instance, stateOf(instance), changes.get(instance.name), start);
  show('instances', ...list('instances', sorted, SHOWN.instances, draw, whyEmpty(instances, 'None.')));
}

// The times in which a holder had too few real servers. `events` has the latest first.
function withoutRealServers(events) {
  const ends = new Map();
  return events.flatMap(event => {
    if (event.kind !== 'virtual_server') return [event];
    const end = ends.get(event.virtual_server);
    ends.set(event.virtual_server, event.up ? event.at_unix_ms : undefined);
    // A check finds a failure only some time after it began.
    return event.up ? [] : [{ ...event, instances: [event.virtual_server], closed_ms: end && end - event.at_unix_ms, precision: 'at_least' }];
  });
}

function outageCause(event) {
  if (event.kind === 'virtual_server') return 'too few real servers';
  if (event.kind === 'lapsed') return event.precision === 'at_least' ? 'cloud address moved away' : 'lease not renewed in time';
  return event.from ? CAUSES[event.cause] ?? event.cause : 'a director could serve again';
}

function failover(event) {
  const outage = outageOf(event);
  const percent = outage == null ? 0 : Math.max(3, Math.min(100, 100 * Math.log(outage) / Math.log(SCALE.at(-1)[0])));
  const route = event.from === event.to ? `stayed on ${event.to ?? event.node}` : `${event.from ?? 'nobody'} → ${event.to ?? 'nobody'}`;
  const qualifier = QUALIFIERS[event.precision] ?? (event.cause === 'expired' ? '≤ ' : '');
  return titled(row('failover', time(event.at_unix_ms),
    span('route', bold(some(event.instances)), ` ${route} `, span('dim', outageCause(event))),
    div('', bar(event.level, percent)), span('end', outage == null ? '–' : qualifier + length(outage))), event.text);
}

function drawFailovers(events, isWanted) {
  const isFailover = event => ['lapsed', 'virtual_server'].includes(event.kind) || (event.kind === 'moved' && event.cause !== 'created');
  const all = withoutRealServers(events).filter(isFailover), failovers = all.filter(isWanted);
  const scale = row('failover', span(''), span('route'), div('scale', ...SCALE.map(([, text]) => span('', text))), span(''));
  show('failovers', failovers.length > 0 && scale, ...list('failovers', failovers, SHOWN.failovers, failover, whyEmpty(all, 'None so far.')));
}

