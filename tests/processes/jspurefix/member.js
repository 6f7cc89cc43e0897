// A member on jspurefix. Usage: node member.js SETTINGS.json
// Sends each line of stdin, [MsgType, body] in JSON, and prints each application message as a line of that form.
require('reflect-metadata')
const readline = require('node:readline')
const { AsciiSession, EmptyLogFactory, SessionLauncher } = require('jspurefix')

const print = (type, body) => console.log(JSON.stringify([type, body]))
const parse = line => JSON.parse(line, (key, value) => (key === 'TransactTime' ? new Date(value) : value))

class Member extends AsciiSession {
  onReady () {
    print('ready', {})
    readline.createInterface({ input: process.stdin })
      .on('line', line => this.send(...parse(line)))
      .on('close', () => this.done())
  }

  onApplicationMsg (type, view) {
    const invalid = { invalid: view.invalid(), missing: view.missing() }
    if (invalid.invalid.length || invalid.missing.length) print('invalid', invalid)
    print(type, view.toObject())
  }

  onDecoded (type, text) { if (type === '3') print('reject received', text) }
  onEncoded (type, text) { if (type === '3') print('reject sent', text) }
  onLogon () { return true }
  onStopped (error) { print('stopped', error ? error.message : null) }
}

class Launcher extends SessionLauncher {
  constructor (settings) { super(settings, null, new EmptyLogFactory()) }
  makeFactory () { return { makeSession: config => new Member(config) } }
}

// process.exit() would cut short the last write to the file store.
new Launcher(require(process.argv[2])).run()
