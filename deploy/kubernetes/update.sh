#!/bin/sh
# Restarts the pods of queen.yaml that have an outdated template, unready ones first. Usage: update.sh [NAMESPACE]
#
# Pods are evicted, so the disruption budget refuses to take down a second member. After ten minutes without progress, this
# exits with 1. Run it again when the member is back, or after restoring the previous template. If the cluster has no majority,
# delete the outdated pods yourself.
set -eu

namespace=${1:-$(kubectl get statefulset queen -o 'jsonpath={.metadata.namespace}')}
get() { kubectl --namespace "$namespace" get "$@"; }

deadline=$(($(date +%s) + 600))
shown=
waiting() {
  [ "$1" = "$shown" ] || echo "waiting: $1"
  shown=$1
  if [ "$(date +%s)" -ge "$deadline" ]; then
    echo "update.sh: no progress for ten minutes: $1" >&2
    exit 1
  fi
  sleep 1
}

# Seconds for which every pod has been ready. Clients avoid a node for a few seconds after it has failed.
calm=0
while :; do
  state=$(get statefulset queen -o 'jsonpath={.spec.replicas} {.metadata.generation} {.status.observedGeneration} {.status.updateRevision}')
  read -r replicas generation observed revision <<END
$state
END
  if [ "$observed" != "$generation" ]; then
    waiting "the StatefulSet controller has not seen the change"
    continue
  fi
  pods=$(get pods --selector app=queen --no-headers -o 'custom-columns=READY:.status.conditions[?(@.type=="Ready")].status,NAME:.metadata.name,UID:.metadata.uid,REVISION:.metadata.labels.controller-revision-hash,DELETED:.metadata.deletionTimestamp')
  ready=$(echo "$pods" | awk '$1 == "True" && $5 == "<none>"' | wc -l)
  next=$(echo "$pods" | awk -v new="$revision" '$4 != new && $5 == "<none>" { print ($1 == "True"), $2, $3 }' | sort | head -n 1)
  read -r is_ready pod uid <<END
$next
END
  if [ "$is_ready" != 0 ] && [ "$ready" -lt "$replicas" ]; then
    calm=0
    waiting "not every pod is ready"
    continue
  fi
  [ -n "$next" ] || break
  if [ "$is_ready" = 1 ] && [ "$calm" -lt 6 ]; then
    calm=$((calm + 1))
    waiting "every pod must stay ready for 6 s"
    continue
  fi
  eviction='{"apiVersion":"policy/v1","kind":"Eviction","metadata":{"name":"'$pod'"},"deleteOptions":{"preconditions":{"uid":"'$uid'"}}}'
  if response=$(echo "$eviction" | kubectl create --raw "/api/v1/namespaces/$namespace/pods/$pod/eviction" -f - 2>&1); then
    echo "restarting $pod"
    calm=0
    deadline=$(($(date +%s) + 600))
  else
    waiting "$pod: $response"
  fi
done
echo "all $replicas pods are updated and ready"
