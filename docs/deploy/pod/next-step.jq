# Chooses the next step of a rollout. The input is the StatefulSet and the list of its pods. $before is the first word
# of the last output, and $held says that a new pod waits because the others speak another protocol.
# The output is one line. It begins with `up` once a majority of the pods has been ready during this
# rollout, and until then with `down`. One of these follows:
#
#   done              all pods have the current template, and are ready
#   settle WHY        all have it, but some are not ready
#   wait WHY          no outdated pod may stop now
#   delete POD UID    replace this pod, which does not serve anyway, or holds the new ones back
#   evict POD UID     replace this one, which serves, unless the disruption budget forbids it
def is_stopping: .metadata.deletionTimestamp != null;
def is_ready: (is_stopping | not) and any(.status.conditions[]?; .type == "Ready" and .status == "True");
def runs_a_node: any(.status.containerStatuses[]?; .name == "spandrel" and .state.running != null);
def step($verb): "\($verb) \(.metadata.name) \(.metadata.uid)";

. as $set
| (input.items | sort_by(.metadata.name | split("-") | last | tonumber) | reverse) as $pods
| ([range($set.spec.replicas) | "\($set.metadata.name)-\(.)"] - [$pods[] | select(is_ready).metadata.name]) as $away
| [$pods[] | select(.metadata.labels["controller-revision-hash"] != $set.status.updateRevision)] as $outdated
| ($before == "up" or ($away | length) * 2 < $set.spec.replicas) as $was_up
| [$outdated[] | select(is_ready or is_stopping | not)] as $unready
# A cluster that was down from the start may need several new pods before any gets ready. Otherwise each new pod must
# get ready first, and a node that runs without being ready may still be needed for the majority.
| (if $was_up | not then $unready
   elif ($unready | length) < ($away | length) then []
   else [$unready[] | select(($away | length) == 1 or (runs_a_node | not))]
   end) as $broken
| (if $outdated == [] then "settle" else "wait" end) as $wait
| if $set.status.observedGeneration != $set.metadata.generation then "wait until Kubernetes has seen the change"
  elif $held and any($outdated[]; is_stopping | not) then first($outdated[] | select(is_stopping | not)) | step("delete")
  elif $broken != [] then $broken[0] | step("delete")
  elif $away != [] then "\($wait) for \($away | join(", ")) to be ready"
  elif ($pods | length) > $set.spec.replicas then "\($wait) for the surplus pods to stop"
  elif $set.status.availableReplicas != $set.spec.replicas then "\($wait) until all pods have been ready for a while"
  elif $outdated != [] then $outdated[0] | step("evict")
  else "done"
  end
| "\(if $was_up then "up" else "down" end) \(.)"
