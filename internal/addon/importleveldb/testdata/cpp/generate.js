// Writes the directories beside this file with C++ LevelDB 1.20, and records in want.json what C++
// reads from each. Flushes race with writes, so each run gives other files.
//
//   npm install --prefix "$TMPDIR" classic-level@3.0.0
//   NODE_PATH="$TMPDIR/node_modules" node generate.js
const { ClassicLevel } = require('classic-level')
const { spawnSync } = require('node:child_process')
const fs = require('node:fs')
const os = require('node:os')
const path = require('node:path')
const { setTimeout } = require('node:timers/promises')

const writeBufferSize = 64 << 10 // the minimum

const journals = (dir) => fs.readdirSync(dir).filter((name) => name.endsWith('.log'))
const kill = () => process.kill(process.pid, 'SIGKILL')

// change overwrites, deletes and adds keys. Each round affects other keys.
const change = (db, round) => db.batch([
  { type: 'del', key: 'filler' },
  { type: 'put', key: 'balance', value: `round ${round}` },
  { type: 'del', key: `old/${round}` },
  { type: 'put', key: `new/${round}`, value: 'added' }
])

// startFlush fills the write buffer. The next write starts a flush, and goes to a new journal.
async function startFlush (db, round) {
  await db.put('filler', 'x'.repeat(writeBufferSize))
  await change(db, round)
}

async function flush (db, round) {
  await startFlush(db, round)
  while (journals(db.location).length > 1) await setTimeout(1)
  await change(db, round + 1)
}

// Each writer runs in a process of its own, on a database that has the keys old/0 to old/9.
const writers = {
  async closed (db) {
    await flush(db, 0)
    await db.close()
  },
  async killed (db) {
    await flush(db, 0)
    kill()
  },
  async 'killed-in-flush' (db) {
    await flush(db, 0)
    await startFlush(db, 2)
    kill()
  },
  async compacted (db) {
    await flush(db, 0)
    await Promise.all([db.compactRange('a', 'z'), setTimeout(1).then(() => change(db, 2))])
    await change(db, 3)
    await db.close()
  },
  async torn (db) { // the last write is incomplete, as after a power cut
    await flush(db, 0)
    await db.close()
    const journal = path.join(db.location, journals(db.location)[0])
    fs.truncateSync(journal, fs.statSync(journal).size - 3)
  },
  async reopened (db) { // opening flushes the journal
    await flush(db, 0)
    await db.close()
    await db.open()
    await db.close()
  }
}

async function write (name, dir) {
  const db = new ClassicLevel(dir, { writeBufferSize })
  for (let i = 0; i < 10; i++) await db.put(`old/${i}`, 'kept')
  await writers[name](db)
}

// read opens a copy, because opening changes the files.
async function read (dir) {
  const copy = fs.mkdtempSync(path.join(os.tmpdir(), 'cpp-'))
  fs.cpSync(dir, copy, { recursive: true })
  const db = new ClassicLevel(copy)
  const pairs = await db.iterator().all()
  await db.close()
  fs.rmSync(copy, { recursive: true })
  return Object.fromEntries(pairs)
}

async function generate (name) {
  const dir = path.join(__dirname, name, 'db')
  do {
    fs.rmSync(dir, { recursive: true, force: true })
    const writer = spawnSync(process.execPath, [__filename, name, dir], { stdio: 'inherit' })
    if (writer.status) throw new Error(`the writer ${name} has failed`)
  } while (name === 'killed-in-flush' && journals(dir).length < 2)
  for (const log of ['LOG', 'LOG.old']) fs.rmSync(path.join(dir, log), { force: true })
  fs.writeFileSync(path.join(dir, '..', 'want.json'), JSON.stringify(await read(dir), null, 2) + '\n')
}

async function main (name, dir) {
  if (name) return write(name, dir)
  for (const name of Object.keys(writers)) await generate(name)
}

main(...process.argv.slice(2))
