// One lane per worker. Each time bucket is a column, stacked by the shares of
// the activities. Only the lanes that are scrolled into view are drawn.

// These mirror coordinator/history/timeline.h.
const ACTIVITIES = ['training', 'transfer', 'waiting', 'other', 'unreachable'];
const BUCKETS = 120;
const BUCKET_SECONDS = [1, 10, 60, 720];

const LANE_HEIGHT = 28;
const LANE_GAP = 6;
const TICK_SECONDS = [5, 15, 30, 60, 120, 300, 600, 1800, 3600, 7200, 14400, 28800, 43200];

// Returns the finest zoom level that shows about five rounds.
function levelForRounds(roundSeconds) {
  const level = BUCKET_SECONDS.findIndex((seconds) => seconds * BUCKETS >= 5 * roundSeconds);
  return level < 0 ? BUCKET_SECONDS.length - 1 : level;
}

// Edges between device pixels would show as seams.
const snap = (position) => Math.round(position * devicePixelRatio) / devicePixelRatio;

function prepareCanvas(canvas, width, height) {
  canvas.width = width * devicePixelRatio;
  canvas.height = height * devicePixelRatio;
  canvas.style.width = `${width}px`;
  canvas.style.height = `${height}px`;
  const context = canvas.getContext('2d');
  context.scale(devicePixelRatio, devicePixelRatio);
  context.font = `12px ${getComputedStyle(canvas).fontFamily}`;
  context.textBaseline = 'middle';
  return context;
}

// Cuts at the front, because the names of a fleet tend to differ at the end.
function fitName(context, name, width) {
  let text = name;
  for (let cut = 1; cut < name.length && context.measureText(text).width > width; cut++) {
    text = `\u2026${name.slice(cut)}`;
  }
  return text;
}

class Timeline {
  constructor() {
    this.viewport = find('#timeline .scroll');
    this.canvas = find('#lanes canvas');
    find('#timeline .legend').append(
      ...ACTIVITIES.map((name) => element('span', `key ${name}`, capitalise(name))));
    this.viewport.addEventListener('scroll', () => this.draw());
    window.addEventListener('resize', () => this.draw());
    this.canvas.addEventListener('mousemove', (event) => this.describe(event));
  }

  // The lanes follow the order of `workers`.
  show(data, workers) {
    this.data = data;
    this.workers = new Map(workers.map((worker) => [worker.name, worker]));
    const names = new Set([...this.workers.keys(), ...Object.keys(data.rows).sort(compareNames)]);
    this.names = [...names].filter((name) => Object.hasOwn(data.rows, name));
    this.origin = (Math.floor(data.end / data.bucket_seconds) - BUCKETS + 1) * data.bucket_seconds;
    // A young run fills the width instead of huddling at the right edge.
    this.from = Math.max(this.origin, Math.min(data.start, data.end - 10 * data.bucket_seconds));
    this.draw();
  }

  x(time) {
    const share = (time - this.from) / (this.data.end - this.from);
    return snap(this.left + Math.max(0, Math.min(1, share)) * (this.width - this.left));
  }

  // Returns the activities' shares of the time that was recorded in a bucket.
  shares(name, bucket) {
    const first = bucket * ACTIVITIES.length;
    const steps = ACTIVITIES.map((_, i) => this.data.rows[name].charCodeAt(first + i) - 'a'.charCodeAt(0));
    const total = steps.reduce((a, b) => a + b);
    return total > 0 ? steps.map((step) => step / total) : [];
  }

  draw() {
    if (!this.data) return;
    find('#timeline .empty').hidden = this.names.length > 0;
    find('#time-axis').hidden = this.names.length === 0;
    find('#lanes').style.height = `${this.names.length * LANE_HEIGHT}px`;
    const { clientWidth, clientHeight, scrollTop } = this.viewport;
    const context = prepareCanvas(this.canvas, clientWidth, clientHeight);
    const longest = Math.max(0, ...this.names.map((name) => context.measureText(name).width));
    this.width = clientWidth;
    this.left = Math.ceil(Math.min(longest, clientWidth / 4)) + 16;
    const colors = Object.fromEntries([...ACTIVITIES, 'text', 'page'].map((c) => [c, themeColor(c)]));
    this.names.forEach((name, lane) => {
      const top = lane * LANE_HEIGHT - scrollTop;
      if (top > -LANE_HEIGHT && top < clientHeight) this.drawLane(context, colors, name, top);
    });
    this.drawAxis();
  }

  drawLane(context, colors, name, top) {
    const height = LANE_HEIGHT - LANE_GAP;
    const fill = (color, from, to, low = 0, high = 1) => {
      const [upper, lower] = [high, low].map((share) => snap(top + height * (1 - share)));
      context.fillStyle = colors[color];
      context.fillRect(this.x(from), upper, this.x(to) - this.x(from), lower - upper);
    };
    context.fillStyle = colors.text;
    context.fillText(fitName(context, name, this.left - 16), 0, top + height / 2);
    fill('page', this.from, this.data.end);
    for (let bucket = 0; bucket < BUCKETS; bucket++) {
      const begin = this.origin + bucket * this.data.bucket_seconds;
      let low = 0;
      this.shares(name, bucket).forEach((share, i) => {
        if (share > 0) fill(ACTIVITIES[i], begin, begin + this.data.bucket_seconds, low, low + share);
        low += share;
      });
    }
    // A step or transfer that is still under way has not been recorded yet.
    const worker = this.workers.get(name);
    if (worker?.booked_until) fill(worker.activity, worker.booked_until, this.data.end);
  }

  drawAxis() {
    const context = prepareCanvas(find('#time-axis'), this.width, 18);
    const least = 80 * (this.data.end - this.from) / (this.width - this.left);
    const step = TICK_SECONDS.find((seconds) => seconds >= least) ?? TICK_SECONDS.at(-1);
    context.fillStyle = themeColor('muted');
    context.textAlign = 'center';
    for (let time = Math.ceil(this.from / step) * step; time < this.data.end; time += step) {
      if (this.x(time) > this.width - 28) break;
      context.fillText((step < 60 ? formatSecond : formatMinute)(time), this.x(time), 10);
    }
  }

  describe({ offsetX, offsetY }) {
    const name = this.names?.[Math.floor((offsetY + this.viewport.scrollTop) / LANE_HEIGHT)];
    this.canvas.title = name ?? '';
    if (!name || offsetX < this.left) return;
    const time = this.from + (this.data.end - this.from) * (offsetX - this.left) / (this.width - this.left);
    const parts = this.shares(name, Math.floor((time - this.origin) / this.data.bucket_seconds))
      .flatMap((share, i) => (share > 0 ? `${formatPercent(share)} ${ACTIVITIES[i]}` : []));
    this.canvas.title = [`${name} at ${formatSecond(time)}`, ...parts].join('\n');
  }
}
