#!/bin/sh
# Restarts the pods of queen.yaml that have an outdated template, unready ones first. Usage: update.sh [NAMESPACE]
#
# Pods are evicted, so the disruption budget refuses to take down a second member. After ten minutes without progress, this
# exits with 1. Run it again when the member is back, or after restoring the previous template.
set -eu

namespace=${1:-$(kubectl get statefulset queen -o 'jsonpath={.metadata.namespace}')}
get() { kubectl --namespace "$namespace" get "$@"; }
of_set() { get statefulset queen -o "jsonpath={$1}"; }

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

generation=$(of_set .metadata.generation)
until [ "$(of_set .status.observedGeneration)" -ge "$generation" ]; do
  waiting "the StatefulSet controller has not seen the change"
done
revision=$(of_set .status.updateRevision)
replicas=$(of_set .spec.replicas)

while :; do
  pods=$(get pods --selector app=queen --no-headers -o 'custom-columns=READY:.status.conditions[?(@.type=="Ready")].status,NAME:.metadata.name,UID:.metadata.uid,REVISION:.metadata.labels.controller-revision-hash,DELETED:.metadata.deletionTimestamp')
  next=$(echo "$pods" | awk -v new="$revision" '$4 != new && $5 == "<none>" { print ($1 == "True"), $2, $3 }' | sort | head -n 1)
  if [ -z "$next" ]; then
    updated=$(echo "$pods" | awk -v new="$revision" '$1 == "True" && $4 == new && $5 == "<none>"' | wc -l)
    [ "$updated" -lt "$replicas" ] || break
    waiting "not every pod is ready"
    continue
  fi
  pod=$(echo "$next" | cut -d ' ' -f 2)
  eviction='{"apiVersion":"policy/v1","kind":"Eviction","metadata":{"name":"'$pod'"},"deleteOptions":{"preconditions":{"uid":"'${next##* }'"}}}'
  if response=$(echo "$eviction" | kubectl create --raw "/api/v1/namespaces/$namespace/pods/$pod/eviction" -f - 2>&1); then
    echo "restarting $pod"
    deadline=$(($(date +%s) + 600))
  else
    waiting "$pod: $response"
  fi
done
echo "all $replicas pods are updated and ready"
