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

hooks:
  - tools/pages/anchors.py

markdown_extensions:
  - mdx_truly_sane_lists
  - pymdownx.superfences
  - toc:
      permalink: true

not_in_nav: /README.md
nav:
  - Index: docs/index.md
  - Start here:
      - docs/behaviour.md
      - docs/choosing.md
      - docs/commands.md
      - docs/on-call.md
      - docs/reference/alerts.md
      - docs/limitations.md
  - Runbooks:
      - docs/runbooks/stuck-case.md
      - docs/runbooks/local-volumes.md
      - docs/runbooks/etcd.md
      - docs/runbooks/dead-letters.md
      - docs/runbooks/certificates.md
      - docs/runbooks/credentials.md
      - docs/runbooks/upgrade.md
  - Guides:
      - docs/questions.md
      - docs/trial.md
      - docs/from-nth.md
      - docs/existing-cluster.md
      - docs/existing-file.md
      - docs/protecting.md
      - docs/terraform.md
      - docs/chalice.md
      - docs/distributions.md
      - docs/vsphere.md
      - docs/install.md
      - docs/connecting.md
      - docs/workloads.md
      - docs/images.md
      - docs/evidence.md
  - Reference:
      - CHANGELOG.md
      - docs/reference/settings.md
      - docs/all-limitations.md
      - docs/reference/resources.md
      - docs/monitoring.md
      - docs/upkeep.md
      - docs/kubeconfig.md
      - docs/security.md
      - SECURITY.md
      - docs/joining.md
      - docs/reference/rights.md
      - docs/installer-permissions.md
      - docs/reference/calls.md
      - tools/bench/README.md
      - docs/contributing/promises.md
      - events/README.md
  - How it works:
      - docs/how-it-works/overview.md
      - docs/how-it-works/dead-workers.md
      - docs/how-it-works/marking-pods.md
      - docs/how-it-works/draining.md
      - docs/how-it-works/places.md
      - docs/how-it-works/successor.md
      - docs/how-it-works/unhealthy-machines.md
      - docs/how-it-works/zones.md
      - docs/how-it-works/launches.md
      - docs/how-it-works/renewal.md
      - docs/how-it-works/disruptions.md
      - docs/how-it-works/control-planes.md
      - docs/how-it-works/protected-control-planes.md
      - docs/how-it-works/restoring.md
      - docs/how-it-works/rehearsing.md
      - docs/how-it-works/events-and-sweep.md
  - Develop:
      - CONTRIBUTING.md
      - docs/contributing/architecture.md
      - docs/demo.md
      - docs/contributing/local.md
      - docs/contributing/drills.md
      - docs/contributing/testing.md
