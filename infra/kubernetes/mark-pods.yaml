# Unless REGROW_MARK_PODS is no, `remediate` marks the pods of a silent host as not Ready.
#
# The right to change a pod's status could also redirect its traffic, or change its labels. So this
# policy comes first, and allows only two changes: a mark, and the removal of Regrow's own mark.
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicy
metadata:
  name: regrow-mark-pods
spec:
  failurePolicy: Fail
  matchConstraints:
    resourceRules:
      - apiGroups: [""]
        apiVersions: [v1]
        resources: [pods/status]
        operations: [UPDATE]
  matchConditions:
    - name: by-the-remediator
      expression: >-
        request.userInfo.username in ['regrow:remediate', 'system:serviceaccount:regrow:remediate']
        || 'regrow:remediators' in request.userInfo.groups
  variables:
    - name: before
      expression: oldObject.status.conditions.filter(c, c.type == 'Ready')[0]
    - name: after
      expression: object.status.conditions.filter(c, c.type == 'Ready')[0]
    - name: needed
      expression: >-
        [dyn('ContainersReady')]
        + (has(object.spec.readinessGates) ? object.spec.readinessGates.map(g, g.conditionType) : [])
  validations:
    - expression: >-
        [[dyn(object.metadata), dyn(oldObject.metadata)], [dyn(oldObject.metadata), dyn(object.metadata)]]
        .all(p, p[0].all(k, k == 'managedFields' || (k in p[1] && p[0][k] == p[1][k])))
        && [[dyn(object.status), dyn(oldObject.status)], [dyn(oldObject.status), dyn(object.status)]]
        .all(p, p[0].all(k, k == 'conditions' || (k in p[1] && p[0][k] == p[1][k])))
        && size(object.status.conditions) == size(oldObject.status.conditions)
        && object.status.conditions.filter(c, c.type != 'Ready')
        == oldObject.status.conditions.filter(c, c.type != 'Ready')
      message: the remediator changes only the condition Ready of a pod
      reason: Forbidden
    - expression: >-
        variables.before.status == 'True'
        ? variables.after.status == 'False' && variables.after.?reason.orValue('') == 'RegrowHostSilent'
        : variables.before.?reason.orValue('') == 'RegrowHostSilent' && variables.after.status == 'True'
        && variables.needed.all(t, object.status.conditions.exists(c, c.type == t && c.status == 'True'))
      message: the remediator marks a Ready pod, or removes its own mark from a pod whose containers are ready
      reason: Forbidden
---
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicyBinding
metadata:
  name: regrow-mark-pods
spec:
  policyName: regrow-mark-pods
  validationActions: [Deny]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: regrow:mark-pods
rules:
  - apiGroups: [""]
    resources: [pods/status]
    verbs: [patch]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata:
  name: regrow:mark-pods
roleRef:
  apiGroup: rbac.authorization.k8s.io
  kind: ClusterRole
  name: regrow:mark-pods
subjects:
  - apiGroup: rbac.authorization.k8s.io
    kind: Group
    name: regrow:remediators
