// The curves, drawn by dygraphs. They share their x axis and zoom together.

// The columns of a point in RunHistory::ToJson.
const POINT = {
  round: 2, tokens: 3, seconds: 5, throughput: 6, trainLoss: 7, evalLoss: 8, norm: 9, lr: 10,
  sets: 11, sites: 12,
};

const SET_COLORS = 8; // The style sheet has this many. Further sets reuse them with dashes.

// The built-in legend sets style attributes, which the security policy forbids.
Dygraph.PLUGINS.splice(Dygraph.PLUGINS.indexOf(Dygraph.Plugins.Legend), 1);

const latestWith = (points, column) => points.findLast((point) => point[column] !== null);

// A loss is undefined if the set was not evaluated at that point, and null if it is not finite.
const setLoss = (point, { column, set }) => (
  Object.hasOwn(point?.[column] ?? {}, set) ? point[column][set] : undefined);

const valueAt = (point, series) => (series.set ? setLoss(point, series) : point?.[series.column]) ?? null;

// Sets are ordered by their first appearance, so that a new one leaves the others' colours alone.
// A site's validation data is a set too.
function namedSeries(points, column) {
  const names = new Set(points.flatMap((point) => Object.keys(point[column] ?? {})));
  return [...names].map((set, i) => ({
    column,
    set,
    label: set,
    color: `set-${i % SET_COLORS}`,
    dashed: Math.floor(i / SET_COLORS) % 2 === 1,
  }));
}

function setSeries(points) {
  const newest = points.findLast((point) => (
    Object.keys(point[POINT.sets] ?? {}).length > 0 || point[POINT.evalLoss] !== null));
  return namedSeries(points, POINT.sets).map((series) => (
    setLoss(newest, series) === undefined ? { ...series, label: `${series.set} (removed)` } : series));
}

// On a short plot, the built-in ticker can choose a step that is beyond the largest value. This one
// labels zero and one to three round values above it.
function ticksFromZero(_, max) {
  const limit = 0.8 * max;
  const power = 10 ** Math.floor(Math.log10(limit));
  const step = power * ([5, 2].find((factor) => factor * power <= limit) ?? 1);
  return [0, step, 2 * step, 3 * step].filter((v) => v <= max).map((v) => ({ v, label: formatTick(v) }));
}

class Chart {
  // Each series has a column or a validation set, a colour, and a label if there are several.
  constructor(id, series, format, options) {
    this.series = series;
    this.format = format;
    this.options = options;
    this.plot = find(`#${id} .plot`);
    this.legend = find(`#${id} .legend`);
    this.keys = find(`#${id} .keys`); // Only a chart with labelled series has this list.
  }

  draw(points, dateWindow) {
    this.points = points;
    const counts = this.series.map((each) => points.filter((p) => valueAt(p, each) !== null).length);
    const empty = counts.every((count) => count === 0);
    this.plot.classList.toggle('empty', empty);
    this.showValues();
    if (empty) return;
    const file = points.map((p) => [p[POINT.tokens], ...this.series.map((each) => valueAt(p, each))]);
    const options = {
      dateWindow,
      labels: ['tokens', ...this.series.map((_, i) => `y${i}`)],
      colors: this.series.map(({ color }) => themeColor(color)),
      gridLineColor: themeColor('grid'),
      axisLineColor: themeColor('border'),
      // Browsers stroke thousands of segments much faster as hairlines.
      series: Object.fromEntries(this.series.map(({ set, dashed }, i) => [`y${i}`, {
        drawPoints: counts[i] <= (set ? 5 : 20),
        strokeWidth: counts[i] > 1000 ? 1 : 2,
        strokePattern: dashed ? [5, 3] : null,
      }])),
    };
    if (this.graph) {
      this.graph.updateOptions({ ...options, file });
    } else {
      this.create(file, options);
    }
  }

  create(file, options) {
    const { includeZero } = this.options;
    const axis = { axisLabelFormatter: (value) => formatTick(value), axisLabelFontSize: 11 };
    this.graph = new Dygraph(this.plot.appendChild(element('div')), file, {
      resizable: 'passive',
      pointSize: 2.5,
      gridLineWidth: 1,
      axisLineWidth: 1,
      axes: {
        x: { ...axis, drawGrid: false, pixelsPerLabel: 48, axisLabelWidth: 44 },
        y: { ...axis, axisLabelWidth: 38, pixelsPerLabel: 24, ...(includeZero && { ticker: ticksFromZero }) },
      },
      // Without the touch handlers, a finger scrolls the page.
      interactionModel: {
        mousedown: Dygraph.defaultInteractionModel.mousedown,
        dblclick: Dygraph.defaultInteractionModel.dblclick,
        willDestroyContextMyself: true,
      },
      highlightCallback: (event, x, selected, row) => this.showValues(this.points[row]),
      unhighlightCallback: () => this.showValues(),
      ...this.options,
      ...options,
    });
  }

  // Shows the values of the point under the mouse, or else the latest ones.
  showValues(point) {
    const keys = this.series.map((series) => {
      const { label, column, set, color, dashed } = series;
      const shown = point ?? (set
        ? this.points.findLast((each) => setLoss(each, series) !== undefined)
        : latestWith(this.points, column));
      const value = this.format(valueAt(shown, series));
      if (!label) return element('span', '', value);
      const key = element('span', dashed ? 'key dashed' : 'key', `${label} ${value}`);
      key.style.setProperty('--key', `var(--${color})`);
      return key;
    });
    this.keys?.replaceChildren(...keys.splice(0));
    if (point) keys.unshift(element('span', '', `Round ${point[POINT.round]}`));
    else if (keys.length === 1) keys[0].prepend('Last round: ');
    this.legend.replaceChildren(...keys);
  }
}

class Curves {
  points = [];
  share = 1; // How much of the run to show, counted from its end.
  zoom = null; // A range that the reader dragged. It overrides `share`.

  // `onZoom` is called with the share now in effect, or null for a dragged range.
  constructor(onZoom) {
    const zoomCallback = (from, to) => {
      this.share = 1;
      // A double click leaves its chart without a range.
      this.zoom = this.charts.every(({ graph }) => graph?.isZoomed('x') ?? true) ? [from, to] : null;
      onZoom(this.zoom ? null : 1);
      this.draw();
    };
    const area = { zoomCallback, includeZero: true, fillGraph: true, fillAlpha: 0.1 };
    this.charts = [
      new Chart('loss', [
        { label: 'Training', column: POINT.trainLoss, color: 'training' },
        { label: 'Evaluation', column: POINT.evalLoss, color: 'eval' },
      ], formatLoss, { zoomCallback, connectSeparatedPoints: true }),
      new Chart('sites', [], formatLoss, { zoomCallback, connectSeparatedPoints: true }),
      new Chart('throughput', [{ column: POINT.throughput, color: 'training' }], formatCount, area),
      new Chart('norm', [{ column: POINT.norm, color: 'training' }], formatCount, area),
      new Chart('lr', [{ column: POINT.lr, color: 'training' }], formatCount, area),
    ];
  }

  // A continuing fork begins at its trunk's tokens.
  get start() {
    return this.points[0]?.[POINT.tokens] ?? 0;
  }

  get span() {
    return (this.points.at(-1)?.[POINT.tokens] ?? 0) - this.start || this.start || 1;
  }

  showLast(share) {
    this.share = share;
    this.zoom = null;
    this.draw();
  }

  draw(points = this.points) {
    this.points = points;
    const margin = 0.012 * this.share; // Keeps the first and last dots whole.
    const range = this.zoom ?? [1 - this.share - margin, 1 + margin].map((at) => this.start + at * this.span);
    const [loss, sites] = this.charts;
    sites.series = namedSeries(points, POINT.sites);
    find('#sites').hidden = sites.series.length === 0;
    loss.series = [...loss.series.filter(({ set }) => !set), ...setSeries(points)];
    for (const chart of this.charts) chart.draw(points, range);
  }
}
