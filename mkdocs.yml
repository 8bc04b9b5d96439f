# `make docs` copies the pages into docs_dir with their paths, so that links work here as in the checkout.
site_name: Regrow
docs_dir: build/docs/pages
site_dir: build/docs/site
strict: true

validation:
  omitted_files: warn
  absolute_links: warn
  unrecognized_links: warn
  anchors: warn

theme:
  name: mkdocs
  color_mode: auto
  # It would load a script from another host.
  highlightjs: false

plugins:
  - search:
      # Split at _ and : too, so that "drain deadline" finds REGROW_DRAIN_DEADLINE_S.
      separator: '[\s\-_:=,.()`/]+'

markdown_extensions:
  - mdx_truly_sane_lists
  - pymdownx.superfences
  - toc:
      permalink: true

not_in_nav: |
  /README.md
  /docs/contributing/design/*.md
nav:
  - Index: docs/index.md
  - Start:
      - docs/risks.md
      - docs/behaviour.md
      - docs/demo.md
      - docs/questions.md
      - docs/choosing.md
      - docs/trial.md
      - docs/cost.md
      - docs/limitations.md
  - Install:
      - docs/existing-cluster.md
      - docs/existing-file.md
      - docs/from-nth.md
      - docs/distributions.md
      - docs/protecting.md
      - docs/terraform.md
      - docs/install.md
      - docs/images.md
      - docs/joining.md
      - docs/chalice.md
      - docs/installer-permissions.md
      - docs/vsphere.md
  - Operate:
      - docs/commands.md
      - docs/on-call.md
      - docs/incidents.md
      - docs/monitoring.md
      - docs/evidence.md
      - docs/workloads.md
      - docs/connecting.md
      - docs/upkeep.md
      - docs/security.md
      - SECURITY.md
  - Runbooks:
      - docs/runbooks/local-volumes.md
      - docs/runbooks/stuck-case.md
      - docs/runbooks/etcd.md
      - docs/runbooks/dead-letters.md
      - docs/runbooks/certificates.md
      - docs/runbooks/credentials.md
      - docs/runbooks/upgrade.md
  - Concepts:
      - docs/how-it-works/overview.md
      - docs/how-it-works/events-and-launches.md
      - docs/how-it-works/draining.md
      - docs/how-it-works/unhealthy-machines.md
      - docs/how-it-works/disruptions.md
      - docs/how-it-works/zones.md
      - docs/how-it-works/control-planes.md
      - docs/how-it-works/restoring.md
  - Reference:
      - docs/reference/commands.md
      - docs/reference/json.md
      - docs/reference/files.md
      - docs/reference/settings.md
      - docs/reference/alerts.md
      - docs/reference/alarms.md
      - docs/reference/resources.md
      - docs/reference/rights.md
      - docs/reference/calls.md
      - events/README.md
      - tools/bench/README.md
      - CHANGELOG.md
  - Contributing:
      - CONTRIBUTING.md
      - docs/contributing/architecture.md
      - docs/contributing/testing.md
      - docs/contributing/drills.md
      - docs/contributing/local.md
      - docs/contributing/promises.md
      - docs/contributing/design/index.md
