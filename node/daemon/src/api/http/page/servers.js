// Virtual and real servers as their holders see them, and the results of checks.

const REAL_TONES = { up: 'good', drained: 'idle', disabled: 'idle', unproven: 'warning', held: 'warning', unknown: 'idle', unchecked: 'idle' };
const CHECK_TONES = { passed: 'good', failed: 'error', error: 'warning' };
// A younger answer of a holder counts as current.
const AGE_SHOWN_FROM_MS = 2000;

// The columns after the rate of connections. Those for bytes appear only where a kernel counts them.
const FIGURES = [
  { heading: 'Active', unit: 'active', value: real => real.active, format: count },
  { heading: 'Inactive', unit: 'inactive', value: real => real.inactive, format: count },
  { heading: 'Since move', unit: 'since the move', value: real => sum(real.counters ?? []).connections, format: count },
  { heading: 'In', unit: 'in', value: real => real.rates.in_bytes, format: bytesPerSecond, isBytes: true },
  { heading: 'Out', unit: 'out', value: real => real.rates.out_bytes, format: bytesPerSecond, isBytes: true },
];

// A reason that the banner gives for the same subject is not repeated.
const unstated = (subject, why) => !faults(latest.status).slice(0, SHOWN.conditions)
  .some(({ reason }) => reason.includes(`${subject} `) && reason.includes(why)) && why;

function lastResult({ result, duration_ms: took, since_unix_ms: since, detail }, subject, ...label) {
  const why = unstated(subject, detail);
  return span(`wide check ${CHECK_TONES[result] ?? 'idle'}`, ...label, ` ${result}`,
    span('dim', since && ' since ', since && time(since), took != null && ` · ${length(took)}`), why && div('note', why));
}

const trackedItem = item => row('', lastResult(item, `${item.kind} ${item.name}`, `${item.kind} `, bold(item.name)));

// The virtual server with the holders' fields in the place of this member's.
function holdersView(server) {
  const { quorum, state } = server.holders ?? server;
  return { ...server, quorum, state, real_servers: server.real_servers.map(real => ({ ...real, ...real.on_holder })) };
}

const differing = real => Object.entries(real.differs ?? {});
const isDown = real => !['up', 'unknown'].includes(real.state);
const hasTrouble = real => isDown(real) || differing(real).length > 0;

// Only the leader knows the results of every director.
function disagreement(real) {
  if (real.up_for.length && real.down_for.length) {
    return `down for ${real.down_for.map(report => report.director).join(', ')}, up for ${real.up_for.join(', ')}`;
  }
  return differing(real).length > 0
    && [[real.director, real.state], ...differing(real)].map(([director, state]) => `${state} for ${director}`).join(', ');
}

function source({ answered, unanswered, age_ms: age }) {
  const whose = answered.length ? answered.join(', ') : 'this member';
  const lack = unanswered.length ? `; no answer from the holder ${unanswered.join(', ')}` : answered.length ? '' : '; there is no holder';
  const isOld = age >= AGE_SHOWN_FROM_MS;
  return span(lack || isOld ? 'note warning' : 'dim', `as seen by ${whose}`, isOld && ` ${length(age)} ago`, lack);
}

const figure = (value, format, unit) =>
  value == null ? span('figure missing dim', '–') : span('figure', format(value), span('unit', ` ${unit}`));

function realServer(real, figures, busiest) {
  const state = real.state === 'up' && !real.checks ? 'unchecked' : real.state;
  const subject = `real server ${real.address}`, tone = REAL_TONES[state] ?? 'error', rate = real.rates.connections;
  const checks = real.check_results.length ? real.check_results.map(check => lastResult(check, subject, check.kind))
    : [note('idle', real.checks ? 'this member does not check it' : 'no check'), note('error', unstated(subject, real.why))];
  return row(`real ${tone}`, span('', real.address), pill(tone, state),
    span('figure', span('unit', 'weight '), `${real.weight}`),
    span(rate == null ? 'share missing' : 'share', bar('info', 100 * (rate ?? 0) / busiest), figure(rate, perSecond, 'conn/s')),
    ...figures.map(({ value, format, unit }) => figure(value(real), format, unit)),
    span('results', ...checks, note('warning', disagreement(real)), note('idle', real.override && `override: ${real.override}`)));
}

function realServers(server) {
  const all = server.real_servers;
  const hasBytes = all.some(real => real.counters?.some(counters => 'in_bytes' in counters));
  const figures = FIGURES.filter(({ isBytes }) => hasBytes || !isBytes);
  const busiest = all.reduce((most, real) => Math.max(most, real.rates.connections ?? 0), 1);
  const wanted = troubleFirst(all.filter(real => matches(server.name, ...server.instances, real.address)), hasTrouble);
  const heading = row('real heading', span('', 'Real server'), span('', 'State'),
    ...['Weight', 'Connections/s', ...figures.map(column => column.heading)].map(text => span('figure', text)), span('results', 'Checks'));
  const rows = list(`reals ${server.name}`, wanted, SHOWN.reals, real => realServer(real, figures, busiest));
  return withAttributes(div('reals', wanted.length > 0 && heading, ...rows), { style: `--figures: ${figures.length}` });
}

function virtualServer(server) {
  const { real_servers: all, rates, sorry_server: sorry } = server, up = all.filter(real => real.state === 'up').length;
  const tone = !server.quorum ? 'error' : up < all.length ? 'warning' : 'good';
  const bytes = [['in', rates.in_bytes], ['out', rates.out_bytes]].filter(([, rate]) => rate != null);
  const { points } = graphs.get(server.name), isCounted = points.length > 0 || all.some(real => real.counters);
  const summary = row('server',
    div('', link(server.name), ' ', server.state === 'unknown' ? pill('idle', 'unknown') : pill(tone, `${up} of ${all.length} up`),
      div('dim', [server.scheduler, server.forward, ...server.instances].join(' · '), server.holders && ' · ', server.holders && source(server.holders)),
      bytes.length > 0 && div('dim', bytes.map(([way, rate]) => `${bytesPerSecond(rate)} ${way}`).join(' · ')),
      sorry && !server.quorum && div('note warning', `the sorry server ${sorry.address} is active`)),
    isCounted && div('rate end', bold(rates.connections == null ? '–' : perSecond(rates.connections)), span('dim', 'conn/s')),
    isCounted && graph(points, latest.asked));
  return [summary, realServers(server)];
}

function drawServers({ virtual_servers: servers, tracked, node }) {
  const items = tracked.filter(item => matches(item.kind, item.name, node.name));
  const sorted = troubleFirst(items, item => !['passed', 'read'].includes(item.result));
  show('tracked', ...list('tracked', sorted, SHOWN.tracked, trackedItem));

  const found = byName(servers).filter(server => matches(server.name, ...server.instances, ...server.real_servers.map(real => real.address)));
  const views = troubleFirst(found.map(holdersView), server => server.real_servers.some(hasTrouble));
  show('servers', ...list('servers', views, SHOWN.servers, virtualServer, whyEmpty(servers)));
}

