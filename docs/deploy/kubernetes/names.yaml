# With namePrefix or nameSuffix, these follow the name of the StatefulSet, so that a renamed instance finds only itself
nameReference:
  - kind: StatefulSet
    fieldSpecs:
      - {kind: Role, path: rules/resourceNames}
      - {kind: Service, path: spec/selector/app}
      - {kind: PodDisruptionBudget, path: spec/selector/matchLabels/app}
      - {kind: StatefulSet, path: spec/selector/matchLabels/app}
      - {kind: StatefulSet, path: spec/template/metadata/labels/app}
      - {kind: StatefulSet, path: spec/template/spec/topologySpreadConstraints/labelSelector/matchLabels/app}
      - {kind: StatefulSet, path: spec/template/spec/containers/env/value}
      - {kind: CronJob, path: spec/jobTemplate/spec/template/spec/containers/env/value}
