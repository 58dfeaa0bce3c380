// The grpc-js peer of the endings test; ../peer_test.go describes its commands.
const { once } = require('events');
const readline = require('readline');
const { setTimeout: sleep } = require('timers/promises');
const grpc = require('@grpc/grpc-js');

const path = '/endings.Test/Call';
const same = (bytes) => bytes;
const message = (index, size) => Buffer.alloc(size, index % 251);
const nextCount = (count, got, size) => (count >= 0 && got.equals(message(count, size)) ? count + 1 : -1);
const commands = readline.createInterface({ input: process.stdin });

async function sendAll(stream, count, size) {
  for (let i = 0; i < count; i++) {
    if (!stream.write(message(i, size))) {
      await new Promise((resolve) => stream.once('drain', resolve));
    }
  }
}

async function serveCall(stream) {
  const [id, responses, size, awaited, then] = stream.metadata.get('plan')[0].split(' ');
  console.log(id, 'started');
  if (then === 'hold') {
    stream.on('cancelled', () => console.log(id, 'canceled'));
  }
  if (Number(awaited) >= 0) {
    await sleep(100);
    let count = 0;
    stream.on('data', (got) => (count = nextCount(count, got, Number(size))));
    await once(stream, 'end');
    if (count !== Number(awaited)) {
      stream.emit('error', { code: grpc.status.DATA_LOSS, details: `got ${count} requests` });
      return;
    }
  }
  await sendAll(stream, Number(responses), Number(size));
  if (then === 'fail') {
    stream.emit('error', { code: grpc.status.ABORTED, details: 'as planned' });
  } else if (then === 'finish') {
    stream.end();
  }
}

function runServer(port, ageMs) {
  const server = new grpc.Server(ageMs ? { 'grpc.max_connection_age_ms': ageMs } : {});
  server.register(path, serveCall, same, same, 'bidi');
  server.bindAsync(`0.0.0.0:${port}`, grpc.ServerCredentials.createInsecure(), (error) => {
    if (error) throw error;
    console.log('server ready');
  });
  commands.on('line', (line) => (line === 'stop' ? server.tryShutdown(() => {}) : server.forceShutdown()));
}

// startCall returns the actions for the later commands.
function startCall(id, target, deadlineMs, requests, halfCloses, ...plan) {
  const [responses, size] = plan.map(Number);
  const client = new grpc.Client(target, grpc.credentials.createInsecure(), { 'grpc.use_local_subchannel_pool': 1 });
  const metadata = new grpc.Metadata();
  metadata.set('plan', [id, ...plan].join(' '));
  const stream = client.makeBidiStreamRequest(path, same, same, metadata, { deadline: Date.now() + Number(deadlineMs) });
  const status = new Promise((resolve) => stream.on('status', resolve));
  stream.on('error', (error) => console.error(id, error.message));
  sendAll(stream, Number(requests), size).then(() => halfCloses === 'true' && stream.end());

  async function read() {
    let count = 0;
    stream.on('data', (got) => {
      count = nextCount(count, got, size);
      if (count === responses) console.log(id, 'all');
    });
    await new Promise((resolve) => stream.on('end', resolve));
    console.log(id, 'end', (await status).code, count);
    client.close();
  }
  return { read, cancel: () => stream.cancel() };
}

function runClient() {
  const calls = new Map();
  commands.on('line', (line) => {
    const [id, command, ...args] = line.split(' ');
    if (command === 'call') {
      calls.set(id, startCall(id, ...args));
    } else {
      calls.get(id)[command]();
    }
  });
}

if (process.argv[2] === 'server') {
  runServer(process.argv[3], Number(process.argv[4]));
} else {
  runClient();
}
