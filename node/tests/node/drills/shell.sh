# Functions for the commands of a drill. The drill sources this file, and so does the reproduction script of a failure.
# Node N keeps its data in dN, and the log of its last process in logN. Nodes 11 to 14 are nodes 1 to 4 of a second
# cluster.
set -o pipefail
pids=()

# drill PORT NODES [FLAG...]: prepares the current directory for a cluster whose nodes all get these flags.
drill() {
  nodes=$2 flags=("${@:3}")
  cluster 0 "$1"
  use_cluster 0
  trap 'kill -KILL "${pids[@]}" 2>/dev/null; wait' EXIT
}

# cluster C PORT: gives the first cluster (0) or the second one (1) its ports and new directories.
cluster() {
  ports[$1]=$2 brokers[$1]= controllers[$1]=
  local n
  for n in $(seq "$nodes"); do
    rm -rf "d$((10 * $1 + n))" && mkdir "d$((10 * $1 + n))" || return
    brokers[$1]+=${brokers[$1]:+,}127.0.0.1:$(($2 + n))
    [ "$n" -gt 3 ] || controllers[$1]+=${controllers[$1]:+,}$n@127.0.0.1:$(($2 + 4 + n))
  done
}

# use_cluster C: sends the following commands to this cluster.
use_cluster() { export HIGHWATER_BOOTSTRAP=${brokers[$1]}; }

# at_source COMMAND...: runs a command against the second cluster, which the first one mirrors.
at_source() { HIGHWATER_BOOTSTRAP=${brokers[1]} "$@"; }

# volume N...: gives each node a small file system of its own.
volume() {
  local n
  for n; do mount -t tmpfs -o size=40m none "d$n" || return; done
}

# start N [FLAG...]: starts a node without waiting for it. Short intervals keep the drill fast. If $store is set, the
# node backs up into stores/$store. $prefix is prepended to its command line. If $http_port is set, the node serves
# records over HTTP, and has a second listener for the users `ops` and `rider`.
start() {
  local n=$1 id=$(($1 % 10)) port=${ports[$1 / 10]} backup=()
  [ -z "$store" ] || backup=(
    --set "highwater.tiering.url=file://$PWD/stores/$store" --set highwater.tiering.backup=true
    --set highwater.tiering.interval.ms=300 --set highwater.tiering.metadata.interval.ms=300
    --set remote.log.manager.task.interval.ms=200 --set remote.log.manager.task.retry.backoff.max.ms=1000
  )
  local listeners=(--listen "127.0.0.1:$((port + id))" --set super.users=User:ANONYMOUS)
  [ -z "$http_port" ] || listeners=(
    --http "127.0.0.1:$((http_port + id))" --set highwater.http.request.timeout.ms=3000
    --set "listeners=PLAINTEXT://127.0.0.1:$((port + id)),SASL_PLAINTEXT://127.0.0.1:$((http_port + 4 + id))"
    --set sasl.enabled.mechanisms=PLAIN --set 'super.users=User:ANONYMOUS;User:ops'
    --set 'sasl.jaas.config=PlainLoginModule required user_ops=secret user_rider=secret;'
  )
  [ ! -e "log$n" ] || cat "log$n" >>"log$n.earlier"
  : >"ready$n"
  : >"log$n"
  $prefix highwater serve --node-id "$id" --data-dir "d$n" --initial-controllers "${controllers[n / 10]}" \
    "${listeners[@]}" --peer-listen "127.0.0.1:$((port + 4 + id))" \
    --admin "127.0.0.1:$((port + 100 + id))" --schemas "127.0.0.1:$((port + 104 + id))" \
    --set replica.lag.time.max.ms=4000 --set offsets.topic.num.partitions=2 --set auto.create.topics.enable=false \
    --set authorizer.class.name=StandardAuthorizer \
    --set highwater.disk.free.bytes.min=0 "${backup[@]}" "${flags[@]}" "${@:2}" >>"ready$n" 2>>"log$n" &
  pids[n]=$!
}

# runs N: whether the node's process is running.
runs() { [ -n "${pids[$1]}" ] && kill -0 "${pids[$1]}" 2>/dev/null; }

# ready N SECONDS: waits until the node is ready. Fails if the node exits or the timeout expires.
ready() {
  local end=$((SECONDS + $2))
  while runs "$1"; do
    [ ! -s "ready$1" ] || return 0
    [ $SECONDS -lt $end ] || break
    sleep 0.1
  done
  return 1
}

# stop N...: sends SIGTERM to all these nodes at once. Kills any that still runs after a minute, and then fails.
stop() {
  local n end=$((SECONDS + 60)) status=0
  for n; do ! runs "$n" || kill -TERM "${pids[n]}"; done
  for n; do
    while runs "$n" && [ $SECONDS -lt $end ]; do sleep 0.1; done
    ! runs "$n" || status=1
    crash "$n"
  done
  return $status
}

# crash N: SIGKILL.
crash() {
  ! runs "$1" || kill -KILL "${pids[$1]}"
  wait "${pids[$1]}" 2>/dev/null
  unset "pids[$1]"
}

# syncz N [FLAGS]: queries /syncz and /riskz of the node.
syncz() { timeout -k1 10 highwater health --sync --admin "127.0.0.1:$((ports[0] + 100 + $1))" "${@:2}"; }

# empty N: the node's disk is replaced by an empty one.
empty() { find "d$1" -mindepth 1 -delete; }

# fill N: fills the node's disk with an unrelated file.
fill() { ! cat /dev/zero >"d$1/other-files"; }

# flip FILE POSITION: changes one bit.
flip() {
  local byte
  byte=$(od -An -tu1 -j "$2" -N1 "$1") || return
  printf "\\$(printf %o $((byte ^ 4)))" | dd of="$1" bs=1 seek="$2" conv=notrunc 2>/dev/null
}

# synced N: records the segment sizes of user topics. Later writes count as being only in the page cache.
synced() { find "d$1" -name '*.log' ! -path '*/__*' -printf '%s %p\n' >"sizes$1"; }

# remount N: the node's volume is mounted again, and has lost what was written since `synced N`.
remount() {
  local size file
  while read -r size file; do
    [ -e "$file" ] && [ "$(stat -c %s "$file")" -gt "$size" ] || continue
    cp "$file" segment && truncate -s "$size" "$file" || return
    # If the node has since synced this log, the truncation contradicts its recovery point, so undo it.
    highwater log verify "${file%/*}" || cp segment "$file"
  done <"sizes$1"
  # Keep the old file system mounted until the new one exists, so that the new one gets another device number.
  mkdir -p old && mount --bind "d$1" old && umount "d$1" && volume "$1" && cp -a old/. "d$1" && umount old
}

# retry COMMAND...: repeats a command that fails while a node is in the middle of a write.
retry() {
  local end=$((SECONDS + 30))
  until "$@"; do [ $SECONDS -lt $end ] || return 1; done
}

# unmount_store: replaces the store with an empty directory, as if its volume were not mounted.
unmount_store() { mv stores/main stores/away && mkdir -p stores/main; }

# mount_store: restores the store, and discards anything that was written to the empty directory.
mount_store() {
  rm -rf stores/main
  mv -T stores/away stores/main
}

# isolate: creates a network namespace. Commands with the prefix $isolated run in it.
isolate() {
  crash 10
  : >isolated
  PATH=$PATH:/usr/sbin unshare -n sh -c 'ip link set lo up && echo >isolated && exec sleep infinity' &
  pids[10]=$! isolated="nsenter -n -t $!"
  while runs 10 && [ ! -s isolated ]; do sleep 0.1; done
  runs 10
}

# http N PATH [FLAG...]: a request to node N, as $user or else as the super user. The status goes to standard error.
http() {
  curl -qs --max-time 6 -u "${user:-ops}:secret" -w '%{stderr}%{http_code}' "${@:3}" "http://127.0.0.1:$((http_port + $1))$2"
}

# post N BODY: posts records to `orders`.
post() { http "$1" /topics/orders -H 'Content-Type: application/vnd.kafka.json.v2+json' --data-binary "$2"; }

# follow N SECONDS QUERY [ID]: prints the events of `orders`. curl leaves an empty header out, and exits with 28 when the time is over.
follow() { http "$1" "/topics/orders/events?$3" -N --max-time "$2" -H "Last-Event-ID:$4" || [ $? = 28 ]; }

# idle_streams [N COUNT]: closes the streams of the last call, and opens COUNT unread streams, each for a different key.
idle_streams() {
  local socket key login
  for socket in "${sockets[@]}"; do exec {socket}>&-; done
  sockets=() login=$(printf ops:secret | base64)
  for ((key = 0; key < ${2:-0}; key++)); do
    exec {socket}<>"/dev/tcp/127.0.0.1/$((http_port + $1))" || return
    sockets+=("$socket")
    printf '%s\r\n' "GET /topics/orders/events?key=rider-$key HTTP/1.1" 'Host: 127.0.0.1' "Authorization: Basic $login" '' >&"$socket"
  done
}

# metric N NAME: the value of a metric without labels.
metric() { curl -qsf --max-time 10 "http://127.0.0.1:$((ports[0] + 100 + $1))/metrics" | sed -n "s/^$2 //p"; }

# as_rider ARG...: runs `highwater` as the user `rider`.
as_rider() {
  timeout -k1 8 highwater "$@" --bootstrap "127.0.0.1:$((http_port + 5))" \
    -X security.protocol=SASL_PLAINTEXT -X sasl.mechanism=PLAIN -X sasl.username=rider -X sasl.password=secret
}
