# shellcheck shell=bash disable=SC2154
# Checks which folder stores the chart refuses, and which it warns about.

# Each case: the result, and values that override those of two replicas that offload to an emptyDir.
check_stores() {
  local expected values actual output
  cat >"$work/store-values.yaml" <<'YAML'
bootstrapServers: ["kafka:9092"]
config:
  mode: enforce
  claim_check: {store: "file:///claims/a"}
  rules: [{name: r, topics: [t], action: offload}]
extraVolumes: [{name: own, emptyDir: {}}, {name: shared, persistentVolumeClaim: {claimName: c}}]
extraVolumeMounts: [{name: own, mountPath: /claims}]
YAML
  while read -r expected values; do
    output=$(helm install stores deploy/helm/sizegate --dry-run=client -f "$work/store-values.yaml" -f - 2>&1 <<<"{$values}") || true
    case $output in
      *Error:*'each pod has to itself'*ReadWriteMany*) actual=refused ;;
      *NOTES:*'WARNING: config.claim_check.'*ReadWriteMany*) actual=warned ;;
      *NOTES:*) actual=fine ;;
      *) actual=$output ;;
    esac
    [ "$actual" = "$expected" ] || fail "a folder store with {$values}: expected $expected, got $actual"
  done <<'CASES'
refused replicas: 2
refused replicas: 1, autoscaling: {enabled: true}
refused config: {mode: null}
refused extraVolumes: [{name: own, ephemeral: {}}]
refused extraVolumeMounts: [{name: own, mountPath: /claims/a/}, {name: shared, mountPath: /claims}]
refused config: {claim_check: {store: "s3://b", reference_store: "file:///claims"}, rules: [{action: offload, offload: {lifetime: reference}}]}
refused env: [{name: SIZEGATE__CLAIM_CHECK__GRACE, value: 1m}]
warned replicas: 1
warned autoscaling: {enabled: true, minReplicas: 1, maxReplicas: 1}
warned config: {mode: observe}
warned config: {rules: []}
warned config: {rules: [{action: redeem}, {name: other}]}
warned config: {claim_check: {store: "s3://b", reference_store: "file:///claims"}}
warned config: {claim_check: {reference_store: "s3://b"}, rules: [{action: offload, offload: {lifetime: reference}}]}
warned extraVolumes: [{name: own, hostPath: {path: /claims}}]
warned extraVolumeMounts: [], securityContext: {readOnlyRootFilesystem: false}
warned config: {mode: "${MODE}"}
warned config: {rules: [{action: "${ACTION}"}]}
warned config: {rules: [{action: offload, offload: {lifetime: "${LIFETIME}"}}]}
warned config: {claim_check: {store: "file:///claims/${FOLDER}"}}
warned config: {claim_check: {store: "${STORE}"}}
warned env: [{name: SIZEGATE__MODE, value: observe}]
warned env: [{name: SIZEGATE__RULES__0__ACTION, value: reject}]
warned env: [{name: SIZEGATE__CLAIM_CHECK__STORE, value: "s3://b"}]
warned env: [{name: SIZEGATE__CLAIM_CHECK__STORE, value: "file:///claims"}], config: {claim_check: {store: "s3://b"}}
warned envFrom: [{secretRef: {name: s}}]
warned extraArgs: [--config, /other.yaml]
fine config: {claim_check: {store: "s3://${BUCKET}"}}
fine config: {claim_check: {store: "${STORE}"}}, extraVolumeMounts: []
fine extraVolumeMounts: [{name: shared, mountPath: /claims/a}, {name: own, mountPath: /claims}]
fine extraVolumeMounts: [{name: shared, mountPath: /claims}, {name: own, mountPath: /claim}]
CASES
  echo "The chart refuses a folder store that cannot work, and warns about one that may lose values."
}
