// usage: node visitors.js ADDRESS PIDFILE CHANGES SECONDS
//
// Changes one site again and again, and after each change opens a WebSocket and an event stream of another, which stay
// open. Meanwhile it requests pages of a third, and keeps a download and an upload going. If SECONDS is 0, each change
// waits for its reload. Otherwise the changes are spread over that time, and a fourth site takes 20 seconds to answer.
// Only that is a benchmark: with 0, the machine may be as slow as it likes.
const fs = require('fs'), http = require('http');
const sleep = require('timers/promises').setTimeout;
const run = require('util').promisify(require('child_process').exec);
const [address, pidFile] = process.argv.slice(2), [changes, seconds] = process.argv.slice(4).map(Number);
const fileSize = 128 << 20; // much more than is read before the last change, and than the sockets buffer
const count = {pages: 0, failed: 0, opened: 0, refused: 0, old: 0, current: 0};
const patience = 60000 * (process.env.IWX_TEST_SCALE || 1); // the usual deadline for an event
const pageLimit = seconds ? 10000 : patience;
const grace = 3000; // site.reload_grace, if SECONDS is 0
let changing = true;

function open(site, path, options = {}) {
  return http.request({host: address, path, agent: false, ...options, headers: {Host: site, ...options.headers}});
}

// answer resolves to the whole body of a response with status 200, or else to null.
function answer(request) {
  return new Promise(done => request.on('error', () => done(null)).on('response', response => {
    let body = '';
    response.on('data', data => body += data).on('error', () => {});
    response.on('close', () => done(response.complete && response.statusCode == 200 ? body : null));
  }));
}

async function page(site, path, limit) {
  const began = Date.now(), signal = AbortSignal.timeout(limit);
  const body = await answer(open(site, path, {signal}).end());
  if (body === null && !seconds && !signal.aborted && Date.now() - began >= grace) return; // iwx may cut such a request.
  count.pages++;
  if (body === null) {
    count.failed++;
    console.error(`the request for ${site}${path} failed`);
    if (!seconds) process.exit(1); // The next change would wait for a stalled server.
  }
}

function hold(path, headers) {
  return new Promise(done => {
    const result = opened => { count[opened ? 'opened' : 'refused']++; done(); };
    open('app.example', path, {headers}).on('error', done).end()
      .on('upgrade', (_, socket) => { socket.on('error', () => {}).resume(); result(true); })
      .on('response', response => result(response.on('error', () => {}).resume().statusCode == 200));
    setTimeout(done, seconds ? 5000 : patience);
  });
}

async function download() {
  let size = 0;
  const response = await new Promise(done => open('other.example', '/large.bin').on('response', done).end());
  try {
    for await (const data of response) {
      size += data.length;
      if (changing) await sleep(data.length / 200); // 200 kB a second
    }
  } catch {}
  return size == fileSize ? 'complete' : 'cut short';
}

// upload resolves to 'paused' if it was cut after a busy machine had kept it from sending: iwx then sees no transfer.
async function upload() {
  const request = open('app.example', '/', {method: 'POST'}), received = answer(request);
  let size = 0, paused = false;
  for (let sent = Date.now(); changing; size += 2000) {
    request.write(Buffer.alloc(2000));
    paused ||= !request.destroyed && Date.now() - sent >= 2000;
    sent = Date.now();
    await sleep(100);
  }
  request.end();
  if (await received === String(size)) return 'complete';
  return paused ? 'paused' : 'cut short';
}

// runs is false for a process that has ended, even if its parent has not noticed yet.
function runs(pid) {
  return fs.existsSync(`/proc/${pid}/exe`);
}

// countOld counts the web server's workers that have closed its listeners, and the current ones, which a reload adds to them.
async function countOld() {
  const main = fs.readFileSync(pidFile, 'utf8').trim();
  const children = () => fs.readFileSync(`/proc/${main}/task/${main}/children`, 'utf8').split(' ').filter(Boolean);
  const before = children(), {stdout} = await run('ss -Hltnp');
  const old = children().filter(pid => before.includes(pid) && !stdout.includes(`pid=${pid},`) && runs(pid));
  count.old = Math.max(count.old, old.length);
  count.current = Math.max(count.current, before.filter(pid => stdout.includes(`pid=${pid},`)).length);
}

// repeat starts work at intervals. Only the benchmark does so while the previous work is unfinished.
async function repeat(pause, work) {
  const started = [];
  for (; changing; await sleep(pause)) started.push(seconds ? work() : await work());
  await Promise.all(started);
}

(async () => {
  fs.writeFileSync(process.env.IWX_ROOT + '/srv/iwx/home/other/public_html/large.bin', '', {mode: 0o644});
  fs.truncateSync(process.env.IWX_ROOT + '/srv/iwx/home/other/public_html/large.bin', fileSize);
  const transfers = Promise.all([download(), upload()]);
  const visits = [repeat(100, () => page('other.example', '/index.html', pageLimit)), repeat(seconds ? 2000 : 500, countOld)];
  if (seconds) visits.push(repeat(5000, () => page('slow.example', '/slow', 40000)));
  const start = Date.now();
  let longest = 0;
  for (let n = 1; n <= changes && !count.failed; n++) {
    await sleep(Math.max(0, start + n * seconds * 1000 / changes - Date.now()));
    const before = Date.now();
    await run(`iwx-site edit edited.example --alias v${n}.edited.example ${!seconds || n == changes ? '--wait' : ''}`);
    longest = Math.max(longest, Date.now() - before);
    await Promise.all([hold('/', {Upgrade: 'websocket', Connection: 'Upgrade'}), hold('/events')]);
    if (!seconds) await countOld();
  }
  changing = false;
  const took = (Date.now() - start) / 1000;
  await page(`v${changes}.edited.example`, '/index.html', pageLimit);
  await Promise.all(visits);
  const [downloaded, uploaded] = await Promise.race([transfers, sleep(patience, ['hangs', 'hangs'])]);
  console.log(`failed requests: ${count.failed} of ${count.pages}`);
  console.log(`old processes: at most ${count.old}, or ${count.old - count.current} without the workers of one reload`);
  console.log(`download: ${downloaded}, upload: ${uploaded}, after ${took} s`);
  console.log(`long connections: ${count.opened} opened, ${count.refused} refused`);
  console.log(`longest wait for a change: ${longest / 1000} s`);
  process.exit();
})();
