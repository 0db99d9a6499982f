import { useEffect, useMemo, useRef, useState } from 'preact/hooks'
import { get, post, query } from './api'
import { count, list, plural, time } from './format'
import type { Durable as Calls, DurableCall } from './types'

const every = 3000 // between two looks, in milliseconds; more if the nodes take long to answer
const page = 50
const maxListed = 1000 // calls that a node lists

const tabs = [
  { name: 'dead', title: 'Dead letters', none: 'No call was given up.' },
  { name: 'pending', title: 'Pending', none: 'No call waits.' },
  { name: 'later', title: 'Due later', none: 'No call is due later.' },
] as const

type Tab = (typeof tabs)[number]['name']

interface Wish {
  verb: 'retry' | 'drop'
  node: string
  call: DurableCall
}

// useCalls asks for the calls of a tab again and again: the oldest of each node. It asks at once when turn or limit grows.
function useCalls(tab: Tab, turn: number, limit: number): [Calls | undefined, string] {
  const [calls, setCalls] = useState<Calls>()
  const [problem, setProblem] = useState('')
  useEffect(() => {
    const stop = new AbortController()
    let timer = 0
    const look = async () => {
      const began = performance.now()
      try {
        setCalls(await get<Calls>('v1/outbox/calls' + query({ state: tab, limit: String(limit) }), stop.signal))
        setProblem('')
      } catch (e) {
        if (!stop.signal.aborted) setProblem((e as Error).message)
      }
      if (!stop.signal.aborted) timer = window.setTimeout(look, Math.max(every, 10 * (performance.now() - began)))
    }
    look()
    return () => {
      stop.abort()
      clearTimeout(timer)
    }
  }, [tab, turn, limit])
  return [calls, problem]
}

export function Durable() {
  const [tab, setTab] = useState<Tab>('dead')
  const [turn, setTurn] = useState(0)
  const [wish, setWish] = useState<Wish>()
  const [said, setSaid] = useState('')
  const [most, setMost] = useState(page)
  const [calls, problem] = useCalls(tab, turn, Math.min(most + 1, maxListed)) // one more says that there are more
  const sum = (of: (s: Calls['nodes'][number]['status']) => number) => calls?.nodes.reduce((n, one) => n + of(one.status), 0) ?? 0
  const counts = { dead: sum((s) => s.dead), later: sum((s) => s.later ?? 0), pending: sum((s) => s.pending) }
  // The page is drawn with each event, and there may be many thousand calls.
  const rows = useMemo(() => {
    const all = calls?.nodes.flatMap((n) => n.calls.map((call) => ({ node: n.node, call, at: Date.parse(call.enqueued) }))) ?? []
    return all.filter(({ call }) => call.state === tab).sort((a, b) => a.at - b.at)
  }, [calls, tab])
  const decide = async ({ verb, node, call }: Wish) => {
    setWish(undefined)
    try {
      await post(`v1/outbox/${verb}` + query({ id: call.id, node }))
      setSaid(verb === 'retry' ? `${call.id} is pending again.` : `${call.id} is forgotten.`)
    } catch (e) {
      setSaid((e as Error).message)
    }
    setTurn((n) => n + 1)
  }
  if (calls?.nodes.length === 0) {
    return (
      <section class="panel">
        <h2>Durable calls</h2>
        <p class="empty">No node keeps durable calls. Those started with <code>--data-dir</code> do: a call is on their disk until it was executed.</p>
      </section>
    )
  }
  return (
    <section class="panel">
      <header>
        <h2>Durable calls</h2>
        <fieldset class="choice">
          <legend class="hidden">Show</legend>
          {tabs.map((t) => (
            <label key={t.name}>
              <input type="radio" name="calls" checked={tab === t.name} onChange={() => setTab(t.name)} />
              <span>{t.title} {calls && <small>{count(counts[t.name])}</small>}</span>
            </label>
          ))}
        </fieldset>
      </header>
      <p role="status" class="said">{said}</p>
      {problem && <p class="problem" role="alert">{problem}</p>}
      {calls && calls.silent.length > 0 && <p class="problem">{plural(calls.silent.length, 'node')} did not answer: {list(calls.silent.map((s) => s.node), 5)}</p>}
      <ul class="calls">
        {rows.slice(0, most).map(({ node, call }) => <Call key={node + '/' + call.id} node={node} call={call} wish={setWish} />)}
      </ul>
      {rows.length > most && <button type="button" class="plain" onClick={() => setMost(most + page)}>Show more</button>}
      {!calls && !problem && <p class="empty">Asking all nodes.</p>}
      {calls && counts[tab] === 0 && <p class="empty">{tabs.find((t) => t.name === tab)!.none}</p>}
      {wish && <Confirm wish={wish} yes={() => decide(wish)} no={() => setWish(undefined)} />}
    </section>
  )
}

function Call({ node, call, wish }: { node: string; call: DurableCall; wish: (w: Wish) => void }) {
  const dead = call.state === 'dead'
  return (
    <li data-call={call.id}>
      <div>
        <b class="cut">{call.method}</b> <span class="cut">for <q>{call.key}</q></span>
        <small class="cut"><code>{call.id}</code> at {node}</small>
        {call.reason && <p>{call.reason}</p>}
      </div>
      <small>
        {dead && call.ended ? `given up at ${time(call.ended)}` : call.state === 'later' ? `due at ${time(call.due!)}` : `taken at ${time(call.enqueued)}`}
        <br />
        {plural(call.attempts, 'attempt')}{call.may_have_run && ', may have run'}
      </small>
      {dead && (
        <div class="buttons">
          <button type="button" onClick={() => wish({ verb: 'retry', node, call })} aria-label={`Retry ${call.id}`}>Retry</button>
          <button type="button" class="danger" onClick={() => wish({ verb: 'drop', node, call })} aria-label={`Drop ${call.id}`}>Drop</button>
        </div>
      )}
    </li>
  )
}

// Confirm asks before something changes. Escape says no. A dialog that is closed, not just removed, gives the focus back.
function Confirm({ wish, yes, no }: { wish: Wish; yes: () => void; no: () => void }) {
  const dialog = useRef<HTMLDialogElement>(null)
  useEffect(() => dialog.current!.showModal(), [])
  const retry = wish.verb === 'retry'
  const close = () => dialog.current!.close()
  return (
    <dialog ref={dialog} aria-labelledby="confirm" onClose={no}>
      <h2 id="confirm">{retry ? 'Make this call again?' : 'Forget this call?'}</h2>
      <p><b>{wish.call.method}</b> for <q>{wish.call.key}</q>, <code>{wish.call.id}</code></p>
      <p>
        {retry
          ? wish.call.may_have_run ? 'An attempt may have executed it. Its handler may see it a second time.' : 'It was not executed yet. Its owner gets it at once.'
          : 'It will never be executed, and cannot be brought back.'}
      </p>
      <div class="buttons">
        <button type="button" onClick={close}>Cancel</button>
        <button type="button" class={retry ? 'primary' : 'danger'} onClick={() => { close(); yes() }}>{retry ? 'Retry' : 'Drop'}</button>
      </div>
    </dialog>
  )
}
