// One run of jspurefix, with the commands and the output of ../quickfix_member.py. Usage: node interrupted.js SETTINGS.json
require('reflect-metadata')
const { AsciiSession, EmptyLogFactory, SessionLauncher } = require('jspurefix')

const SLOW_HANDLER_MS = 20
const RECONNECT_MS = 200
const ORDERS = {
  o: { OrderQtyData: { OrderQty: 1 }, TimeInForce: '3' },
  i: { OrderQtyData: { OrderQty: 1 }, Side: '?' },
  l: { OrderQtyData: { OrderQty: 1000000 }, TimeInForce: '1' }
}
let session = null
let isSlow = false
let isStopping = false

process.stdout._handle.setBlocking(true) // so that a kill loses nothing
const print = line => console.log(line.replaceAll('\x01', '|'))

class Member extends AsciiSession {
  onReady () {
    session = this
    print('logon')
  }

  onDecoded (type, text) {
    this.decoded = text
    if (type !== '8') print(`received ${text}`)
  }

  onApplicationMsg (type) {
    if (isSlow) Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, SLOW_HANDLER_MS)
    if (type === '8') print(`received ${this.decoded}`)
  }

  onEncoded (type, text) { if (type !== 'D') print(`sent ${text}`) }
  onLogon () { return true }

  onStopped () {
    session = null
    print('logout')
  }
}

class Launcher extends SessionLauncher {
  constructor (settings) { super(settings, null, new EmptyLogFactory()) }
  makeFactory () { return { makeSession: config => new Member(config) } }
}

function obey (command) {
  if (command === 'k' || (command === 'q' && !session)) {
    process.kill(process.pid, 'SIGKILL')
  } else if (command === 'q') {
    isStopping = true
    process.stdin.destroy()
    session.done()
  } else if (command in ORDERS) {
    const order = { Instrument: { Symbol: 'ALFA' }, Side: '2', OrdType: '2', Price: 9.9, TransactTime: new Date() }
    session?.send('D', { ClOrdID: `${process.hrtime.bigint()}`, ...order, ...ORDERS[command] })
  } else {
    isSlow = command === '-'
  }
}

async function run () {
  while (!isStopping) {
    await new Launcher(require(process.argv[2])).run().catch(() => {})
    await new Promise(resolve => setTimeout(resolve, RECONNECT_MS))
  }
  process.exit()
}

process.stdin.on('data', commands => [...commands.toString()].forEach(obey)).on('end', () => obey('k'))
run()
