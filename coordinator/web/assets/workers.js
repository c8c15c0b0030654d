// The sortable worker table.

const isSilent = (worker) => worker.membership === 'suspect' || worker.membership === 'lost';

function workerState(worker) {
  const silence = worker.heard_since_start
    ? `for ${formatDuration(worker.silent_seconds)}` : 'since before the restart';
  if (worker.membership === 'suspect') return `Silent ${silence}`;
  if (worker.membership === 'lost') return `Lost, silent ${silence}`;
  if (worker.membership !== 'active') return capitalise(worker.membership);
  return capitalise(worker.state || 'connecting');
}

// Unreachable workers come first, and those that have left come last.
function urgency(worker) {
  return ['active', 'lost', 'suspect'].indexOf(worker.membership);
}

const COLUMNS = [
  { key: 'name', label: 'Worker', format: String },
  { key: 'status', label: 'Status', format: String },
  { key: 'loss', label: 'Loss', format: formatLoss, hint: 'Loss of the latest inner step' },
  { key: 'curve', label: 'Loss curve', hint: 'Mean loss of each recent update, on one scale for all' },
  ...['first', 'best', 'newest'].map((which) => ({
    key: `validation_${which}`,
    label: `${capitalise(which)} validation`,
    format: formatLoss,
    hint: `The ${which} loss of the global model on the site's own validation data`,
  })),
  { key: 'ranks', label: 'Ranks', format: (n) => String(n ?? 1), hint: 'Processes in the island' },
  { key: 'tokens_per_second', label: 'Tokens/s', format: formatCount, hint: 'Speed while training' },
  { key: 'utilisation', label: 'Utilisation', format: formatPercent, hint: 'Time spent training' },
  { key: 'mfu', label: 'MFU', format: formatPercent, hint: 'Model FLOPs utilisation while training' },
  {
    key: 'expert_load',
    label: 'Expert load',
    format: orDash((load) => load.toFixed(2)),
    hint: 'Recent load of the busiest expert, as a multiple of an even share',
  },
  { key: 'memory_bytes', label: 'Peak memory', format: formatBytes },
  { key: 'upload_seconds', label: 'Last upload', format: formatDuration },
  {
    key: 'holdup_seconds',
    label: 'Kept others waiting',
    format: formatDuration,
    hint: 'Time for which rounds with at least half of their updates waited for this worker',
  },
  { key: 'tokens', label: 'Tokens', format: formatCount, hint: 'Contributed to the global model' },
];

const CURVE = { width: 120, height: 22 };

function svgElement(tag) {
  return document.createElementNS('http://www.w3.org/2000/svg', tag);
}

// All curves share their scales and end at the right, so that they can be compared.
function curveScale(curves) {
  const losses = curves.flat();
  const low = losses.reduce((a, b) => Math.min(a, b), Infinity);
  const high = losses.reduce((a, b) => Math.max(a, b), -Infinity);
  const step = CURVE.width / Math.max(1, ...curves.map((curve) => curve.length - 1));
  return (curve) => curve.map((loss, i) => [
    CURVE.width - step * (curve.length - 1 - i),
    CURVE.height * (high > low ? (high - loss) / (high - low) : 0.5),
  ].map((value) => value.toFixed(1))).join(' ');
}

function showCurve(cell, curve, scale) {
  if (!cell.firstChild) {
    const svg = cell.appendChild(svgElement('svg'));
    svg.setAttribute('viewBox', `0 0 ${CURVE.width} ${CURVE.height}`);
    svg.setAttribute('preserveAspectRatio', 'none');
    svg.append(svgElement('polyline'));
  }
  const line = cell.querySelector('polyline');
  const points = scale(curve);
  if (line.getAttribute('points') !== points) line.setAttribute('points', points);
  cell.title = curve.length ? `From ${formatLoss(curve[0])} to ${formatLoss(curve.at(-1))}` : '';
}

class WorkerTable {
  sortKey = null;
  direction = 1;

  constructor(onSort) {
    this.body = find('#workers tbody');
    this.headers = COLUMNS.map(({ key, label, hint = '' }) => {
      const header = find('#workers thead tr').appendChild(element('th'));
      header.title = hint;
      header.appendChild(element('button', '', label)).addEventListener('click', () => {
        this.direction = this.sortKey === key ? -this.direction : 1;
        this.sortKey = key;
        for (const other of this.headers) other.removeAttribute('aria-sort');
        header.setAttribute('aria-sort', this.direction > 0 ? 'ascending' : 'descending');
        onSort();
      });
      return header;
    });
  }

  compare(a, b) {
    if (!this.sortKey) return urgency(b) - urgency(a) || b.odd - a.odd;
    const [x, y] = [a, b].map((worker) => (
      this.sortKey === 'curve' ? worker.curve?.at(-1) ?? 0 : worker[this.sortKey]));
    return this.direction * (typeof x === 'string' ? compareNames(x, y) : x - y);
  }

  // Returns the workers in the order shown.
  show(unsorted, curves, findings) {
    const odd = new Set(findings.map(({ worker }) => worker));
    const workers = unsorted.map((worker) => ({
      ...worker,
      status: workerState(worker),
      odd: odd.has(worker.name),
      curve: curves[worker.name]?.losses?.filter((loss) => loss !== null) ?? null,
    })).sort((a, b) => this.compare(a, b) || compareNames(a.name, b.name));
    const scale = curveScale(workers.map(({ curve }) => curve ?? []));
    find('#workers').hidden = workers.length === 0;
    const unknown = COLUMNS.map(({ key }) => workers.every((worker) => worker[key] === null));
    this.headers.forEach((header, i) => header.toggleAttribute('hidden', unknown[i]));
    while (this.body.rows.length > workers.length) this.body.deleteRow(-1);
    workers.forEach((worker, index) => {
      const row = this.body.rows[index] ?? this.body.insertRow();
      row.classList.toggle('odd', worker.odd);
      const dot = `key ${urgency(worker) < 0 ? 'other' : worker.activity}`;
      COLUMNS.forEach(({ key, format }, i) => {
        const cell = row.cells[i] ?? row.insertCell();
        cell.toggleAttribute('hidden', unknown[i]);
        if (key === 'curve') showCurve(cell, worker.curve ?? [], scale);
        else update(cell, key === 'status' ? dot : '', format(worker[key]));
      });
    });
    return workers;
  }
}
