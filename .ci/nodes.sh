# Starts and stops nodes for .ci/schemas and .ci/http, which set $program, and $cache for the logs.
data=$(mktemp -d)
pids=()
trap 'kill -KILL "${pids[@]}" 2>/dev/null || true; wait; rm -rf "$data"' EXIT

# start NAME [FLAGS...]
start() {
  "$program" serve --data-dir "$data/$1" --listen 127.0.0.1:0 --schemas 127.0.0.1:0 --admin none \
    --set group.initial.rebalance.delay.ms=0 "${@:2}" >"$data/$1.out" 2>"$cache/$1.log" &
  pids+=($!)
}

# address NAME KEY: waits for the node's ready line, and prints one of its addresses.
address() {
  for _ in $(seq 300); do
    if grep -qs '^ready' "$data/$1.out"; then
      grep -oP " $2=(http://)?\K\S+" "$data/$1.out"
      return
    fi
    sleep 0.1
  done
  echo "node $1 did not become ready:" >&2
  tail -50 "$cache/$1.log" >&2
  return 1
}

# Fails if a node has died or does not exit cleanly.
stop() {
  local pid status=0
  for pid in "${pids[@]}"; do
    kill -TERM "$pid" && wait "$pid" || { echo "a node did not exit cleanly: see $cache/*.log"; status=1; }
  done
  pids=()
  return $status
}

# start_three [FLAGS...]: the nodes 1, 2 and 3 of a cluster.
start_three() {
  local peers voters id
  read -ra peers < <(python3 -c 'import socket; print(*(s.getsockname()[1] for s in [socket.create_server(("127.0.0.1", 0)) for _ in range(3)]))')
  voters=1@127.0.0.1:${peers[0]},2@127.0.0.1:${peers[1]},3@127.0.0.1:${peers[2]}
  for id in 1 2 3; do
    start $id --node-id $id --peer-listen "127.0.0.1:${peers[id - 1]}" --initial-controllers "$voters" --set min.insync.replicas=2 "$@"
  done
}
