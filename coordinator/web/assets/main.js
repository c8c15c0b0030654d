// Connects the parts, and feeds them from the coordinator or from a report's data.

const POLL_MS = 1000;
const TIMEOUT_MS = 15000;

const run = { status: null, history: null, timeline: null };
const curves = new Curves((share) => press('#range', share));
const timeline = new Timeline();
const table = new WorkerTable(show);
let chosenLevel = null;
let historyDueAt = 0;
let pollNow = () => {};

function press(group, value) {
  for (const button of find(group).children) {
    button.setAttribute('aria-pressed', Number(button.value) === value);
  }
}

function onChoice(group, choose) {
  for (const button of find(group).children) {
    button.addEventListener('click', () => {
      press(group, Number(button.value));
      choose(Number(button.value));
    });
  }
}

function setTheme(dark) {
  document.documentElement.dataset.theme = dark ? 'dark' : 'light';
  find('#theme').textContent = dark ? 'Light theme' : 'Dark theme';
  curves.draw();
  timeline.draw();
}

// A chosen theme is kept in the address, so it survives reloads and bookmarks.
function setUpTheme() {
  const system = matchMedia('(prefers-color-scheme: dark)');
  const apply = () => setTheme({ '#dark': true, '#light': false }[location.hash] ?? system.matches);
  system.addEventListener('change', apply);
  window.addEventListener('hashchange', apply);
  find('#theme').addEventListener('click', () => {
    location.replace(document.documentElement.dataset.theme === 'dark' ? '#light' : '#dark');
  });
  apply();
}

function show() {
  const { status, history } = run;
  const name = status?.run ?? history.run;
  document.title = `${status?.warning ? '(!) ' : ''}${name}${DOT}DiLoCo`;
  update(find('#run'), '', name);
  if (status) {
    const { phase, headline, warning, health } = status;
    const sick = health.some(({ advice }) => !advice);
    showBanner(sick && phase === 'running' ? 'unhealthy' : phase, headline, warning || sick,
      roundDetail(status), health);
    showFacts(status);
  }
  showTiles(status, history.points);
  if (history.points !== curves.points) {
    curves.draw(history.points);
    showEvents(history.events);
  }
  timeline.show(run.timeline, table.show(status?.workers ?? [], history.workers ?? {}, status?.health ?? []));
}

async function get(path) {
  const response = await fetch(`api/${path}`, { signal: AbortSignal.timeout(TIMEOUT_MS) });
  if (!response.ok) throw new Error(`${path}: HTTP ${response.status}`);
  return response.json();
}

// A long history is fetched less often: 10,000 points at most every 10 seconds.
async function currentHistory(status) {
  if (run.history?.revision === status.history_revision || performance.now() < historyDueAt) {
    return run.history;
  }
  const history = await get('history');
  historyDueAt = performance.now() + history.points.length;
  return history;
}

// Returns false while the coordinator is still starting.
async function load() {
  const status = await get('status');
  if (!status) return false;
  const level = chosenLevel ?? levelForRounds(status.round_seconds);
  press('#span', level);
  [run.history, run.timeline] = await Promise.all([currentHistory(status), get(`timeline/${level}`)]);
  status.interval ??= run.status?.interval; // It is unknown between two rounds.
  run.status = status;
  return true;
}

async function refresh() {
  let loaded = false;
  try {
    loaded = await load();
    if (!loaded) showBanner('starting', 'The coordinator is starting.', false);
  } catch {
    if (run.status?.phase === 'finished') {
      showBanner('finished', 'The run has finished. The coordinator has stopped.', false);
      return;
    }
    showBanner('offline', 'The coordinator is not responding. This page will reconnect by itself.', true);
  }
  document.body.classList.toggle('stale', !loaded);
  if (!loaded) return;
  find('#freshness').textContent = `Updated ${formatSecond(run.status.time)}`;
  show();
}

async function followCoordinator() {
  onChoice('#span', (level) => {
    chosenLevel = level;
    pollNow();
  });
  document.addEventListener('visibilitychange', () => pollNow());
  for (;;) {
    await refresh();
    await new Promise((resolve) => {
      pollNow = resolve;
      setTimeout(resolve, document.hidden ? 30 * POLL_MS : POLL_MS);
    });
  }
}

function showReport(report) {
  Object.assign(run, report);
  find('#span').hidden = true;
  find('#freshness').textContent = run.status ? `Report of ${formatDate(run.status.time)}` : 'Report';
  show();
}

setUpTheme();
onChoice('#range', (share) => curves.showLast(share));
const report = JSON.parse(find('#data').textContent);
if (report) {
  showReport(report);
} else {
  followCoordinator();
}
