// Rates and graphs. The daemon has only counters, so the browser derives these from what it has seen.

const GRAPH_MS = { min: 30e3, max: 600e3 };
// Two readings give a rate only if they are this far apart. A holder reads its kernel at least every 30 s.
const READINGS_APART_MS = { min: 500, max: 45e3 };
// A busy holder answers less often than the page asks.
const ANSWER_COUNTS_FOR_MS = 10e3;
const COUNTERS = ['connections', 'in_bytes', 'out_bytes'];

// The last reading of each holder's counters for each real server, with the rates up to it.
let readings = new Map();
// For each virtual server: the `points` of its graph, and whether a gap follows the last of them.
let graphs = new Map();

// The first reading gives no rate, and neither does one after the counters have started again.
function nextReading(before, counters) {
  const elapsed = counters.read_ms - before?.counters.read_ms;
  if (elapsed >= 0 && elapsed < READINGS_APART_MS.min) return { ...before, isNew: false };
  const growth = name => counters[name] - before.counters[name];
  const counted = COUNTERS.filter(name => name in counters);
  if (!(elapsed > 0 && elapsed <= READINGS_APART_MS.max && counted.every(name => growth(name) >= 0))) return { counters };
  return { counters, isNew: true, rates: Object.fromEntries(counted.map(name => [name, 1000 * growth(name) / elapsed])) };
}

// Adds up counters or rates. A part that is unknown makes the sum unknown.
function sum(parts) {
  const total = {};
  if (!parts.every(Boolean)) return total;
  for (const part of parts) {
    for (const name of COUNTERS) if (name in part) total[name] = (total[name] ?? 0) + part[name];
  }
  return total;
}

// A rate across a time without readings would hide what happened in it.
function forgetReadings() {
  readings = new Map();
}

// Gives each virtual and real server its `rates`, and forgets the servers and holders that are gone.
function measure(servers, now) {
  const previous = { readings, graphs };
  readings = new Map();
  graphs = new Map();
  for (const server of servers) {
    const isCurrent = !server.holders?.unanswered.length && !(server.holders?.age_ms >= ANSWER_COUNTS_FOR_MS);
    const ofServer = server.real_servers.flatMap(real => {
      const ofReal = (isCurrent && real.counters || []).map(counters => {
        const key = `${counters.director} ${server.name} ${real.address}`;
        return readings.set(key, nextReading(previous.readings.get(key), counters)).get(key);
      });
      real.rates = sum(ofReal.map(reading => reading.rates));
      return ofReal;
    });
    server.rates = sum(ofServer.map(reading => reading.rates));
    const before = previous.graphs.get(server.name) ?? { points: [], hasGap: true };
    const points = before.points.filter(point => now - point.at <= GRAPH_MS.max);
    const hasRate = 'connections' in server.rates, isNew = hasRate && ofServer.some(reading => reading.isNew);
    if (isNew) points.push({ at: now, rate: server.rates.connections, holders: server.holders.answered.join(), followsGap: before.hasGap });
    graphs.set(server.name, { points, hasGap: !hasRate || (before.hasGap && !isNew) });
  }
}

const compact = new Intl.NumberFormat('en', { notation: 'compact', maximumSignificantDigits: 3 }).format;
const count = number => number < 10e3 ? `${number}` : compact(number);
const perSecond = rate => rate > 0 && rate < 10 ? rate.toFixed(1) : count(Math.round(rate));

function bytesPerSecond(rate) {
  const power = Math.min(4, Math.floor(Math.log10(Math.max(1, rate)) / 3));
  const number = rate / 1000 ** power;
  return `${number.toFixed(power && number < 10 ? 1 : 0)} ${['', 'k', 'M', 'G', 'T'][power]}B/s`;
}

const shape = (name, attributes) => withAttributes(document.createElementNS('http://www.w3.org/2000/svg', name), attributes);

// New connections a second. The curve breaks where the page saw nothing, and a dashed line marks a change of the holder.
function graph(points, now) {
  const shownMs = Math.max(GRAPH_MS.min, now - (points[0]?.at ?? now));
  const peak = Math.max(0, ...points.map(point => point.rate));
  const x = at => (100 - 100 * (now - at) / shownMs).toFixed(2);
  const y = rate => (100 - 95 * rate / Math.max(1, peak)).toFixed(1);
  const runs = [], moves = [];
  points.forEach((point, nth) => {
    const before = points[nth - 1];
    if (!before || point.followsGap) runs.push([]);
    if (before && before.holders !== point.holders) moves.push(`M${x((before.at + point.at) / 2)},0V100`);
    runs.at(-1).push(point);
  });
  const curve = run => `M${run.map(point => `${x(point.at)},${y(point.rate)}`).join('L')}`;
  const picture = shape('svg', { viewBox: '0 0 100 100', preserveAspectRatio: 'none', role: 'img', 'aria-label': 'New connections a second' });
  picture.append(
    shape('path', { class: 'area', d: runs.map(run => `${curve(run)}V100H${x(run[0].at)}Z`).join('') }),
    shape('path', { class: 'curve', d: runs.map(curve).join('') }),
    shape('path', { class: 'move', d: moves.join('') }));
  const age = shownMs < 120e3 ? `${Math.round(shownMs / 1000)} s` : length(shownMs);
  return div('graph', picture, div('scale', span('', `${age} ago`), span('', points.length > 0 && `peak ${perSecond(peak)}/s`), span('', 'now')),
    moves.length > 0 && div('legend', 'dashed: new holder'));
}

