// The parts of the page that are text: banner, tiles, footer and events.

const MOST_FINDINGS = 3;

function showBanner(phase, headline, warning, detail = '', findings = []) {
  find('#phase').hidden = false;
  update(find('#phase'), `badge ${phase}`, capitalise(phase));
  find('#banner').hidden = false;
  find('#banner').classList.toggle('warning', warning);
  update(find('#headline'), '', headline);
  update(find('#round'), '', detail);
  // The headline may be one of them.
  const others = findings.filter(({ text }) => !headline.includes(text.slice(1)));
  const texts = others.slice(0, MOST_FINDINGS).map(({ text }) => `${capitalise(text)}.`);
  if (others.length > texts.length) texts.push(`And ${others.length - texts.length} more; see dilococtl status.`);
  find('#findings').hidden = texts.length === 0;
  if (find('#findings').textContent === texts.join('')) return;
  find('#findings').replaceChildren(...texts.map((text) => element('li', '', text)));
}

function roundDetail({ round, history_complete: complete }) {
  return [
    round && `${round.received} of ${round.expected} updates received`,
    round?.deadline_seconds > 0 && `deadline in ${formatDuration(Math.ceil(round.deadline_seconds))}`,
    !complete && 'loading the history',
  ].filter(Boolean).join(DOT);
}

function tile(label, value, note, share = null) {
  const card = element('div', 'card');
  card.append(element('dt', '', label), element('dd', 'value', value), element('dd', 'note', note));
  if (share !== null) {
    card.children[1].appendChild(element('span', 'bar')).style.setProperty('--share', `${100 * share}%`);
  }
  return card;
}

function lossTile(label, points, column) {
  const point = latestWith(points, column);
  const perplexity = Math.exp(point?.[column]);
  const note = point && (perplexity < 1e7 ? `Perplexity ${formatCount(perplexity)}` : 'Perplexity over 10M');
  return tile(label, formatLoss(point?.[column]), note ?? 'Not measured yet');
}

function meanThroughput(points) {
  const timed = points.filter((point) => point[POINT.throughput] !== null);
  const seconds = timed.reduce((sum, point) => sum + point[POINT.seconds], 0);
  const tokens = timed.reduce((sum, point) => sum + point[POINT.seconds] * point[POINT.throughput], 0);
  return seconds > 0 ? tokens / seconds : null;
}

function trafficTile(traffic) {
  if (!traffic) return tile('Bytes saved', DASH, 'Needs updates from two workers');
  const { bytes, synchronous_bytes: synchronous } = traffic;
  const comparison = synchronous > bytes ? `${formatCount(synchronous / bytes)}\u00d7 less` : 'No less';
  return tile('Bytes saved', formatBytes(Math.max(0, synchronous - bytes)),
    `${comparison} than per-step fp32 all-reduce`);
}

function intervalTile({ interval, round_seconds: seconds }) {
  return tile('Sync interval', interval ? `${interval} ${interval === 1 ? 'step' : 'steps'}` : DASH,
    seconds ? `${formatDuration(seconds)} per round` : 'Not timed yet');
}

function summaryTiles(status, points) {
  return [
    lossTile('Evaluation loss', points, POINT.evalLoss),
    lossTile('Training loss', points, POINT.trainLoss),
    tile('Tokens trained', formatCount(points.at(-1)?.[POINT.tokens]), 'By all workers together'),
    tile('Tokens per second', formatCount(meanThroughput(points)), 'Mean over the run'),
    ...(status?.traffic ? [trafficTile(status.traffic)] : []),
  ];
}

function liveTiles(status, points) {
  const active = status.workers.filter((worker) => worker.membership === 'active').length;
  const silent = status.workers.filter(isSilent).length;
  return [
    latestWith(points, POINT.evalLoss)
      ? lossTile('Evaluation loss', points, POINT.evalLoss)
      : lossTile('Training loss', points, POINT.trainLoss),
    tile('Progress', formatPercent(Math.floor(100 * status.progress) / 100),
      `${formatCount(status.tokens)} of ${formatCount(status.target_tokens)} tokens`, status.progress),
    tile('Time left', formatDuration(status.seconds_left), 'At the current rate'),
    tile('Tokens per second', formatCount(status.tokens_per_second), 'By all workers together'),
    tile('Compute utilisation', formatPercent(status.utilisation),
      [status.kept_share && `${formatPercent(status.kept_share)} in kept steps`,
        status.mfu && `MFU ${formatPercent(status.mfu)} while training`].filter(Boolean).join(', ')
        || 'Time spent training',
      status.utilisation),
    tile('Active workers', String(active), `${silent || 'None'} unreachable`),
    intervalTile(status),
    trafficTile(status.traffic),
  ];
}

function showTiles(status, points) {
  const live = status && status.phase !== 'finished';
  find('#tiles').classList.toggle('summary', !live);
  const tiles = live ? liveTiles(status, points) : summaryTiles(status, points);
  if (tiles.every((card, i) => card.isEqualNode(find('#tiles').children[i]))) return;
  find('#tiles').replaceChildren(...tiles);
}

function showFacts(status) {
  update(find('#facts'), '', [
    `${formatCount(status.parameters)} parameters`,
    status.compression && `update compression ${status.compression.toFixed(1)}\u00d7`,
    `${formatBytes(status.disk_free_bytes)} free on the coordinator's disk`,
    `version ${status.build}`,
  ].filter(Boolean).join(DOT));
}

function showEvents(events) {
  find('#events ol').replaceChildren(...events.map(({ time, text, warning }) => {
    const item = element('li');
    item.append(element('time', '', formatDate(time)), element('span', warning ? 'warning' : '', text));
    return item;
  }).reverse());
}
