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

not_in_nav: /README.md
nav:
  - Index: docs/index.md
  - Decide:
      - docs/questions.md
      - docs/comparison.md
      - docs/behaviour.md
      - docs/limitations.md
      - docs/trial.md
      - docs/promises.md
      - lab/bench/README.md
      - Calls and costs: docs/calls.md
  - Install:
      - docs/choosing.md
      - docs/existing-cluster.md
      - docs/protecting.md
      - docs/terraform.md
      - docs/install.md
      - docs/images.md
      - docs/add-ons.md
      - docs/workloads.md
      - docs/connecting.md
      - docs/kubeconfig.md
  - Operate:
      - docs/commands.md
      - docs/settings.md
      - docs/pauses.md
      - docs/upkeep.md
      - docs/alerts.md
      - docs/monitoring.md
  - Run-books:
      - docs/runbooks/stuck-case.md
      - docs/runbooks/etcd.md
      - docs/runbooks/dead-letters.md
      - docs/runbooks/certificates.md
      - docs/runbooks/credentials.md
      - docs/runbooks/upgrade.md
  - Security:
      - docs/security.md
      - docs/rights.md
      - docs/joining.md
      - docs/join-attacks.md
  - How it works:
      - docs/how-it-works/overview.md
      - docs/how-it-works/proof.md
      - docs/how-it-works/dead-workers.md
      - docs/how-it-works/draining.md
      - docs/how-it-works/silent-hosts.md
      - docs/how-it-works/zones.md
      - docs/how-it-works/unhealthy-machines.md
      - docs/how-it-works/joining.md
      - docs/how-it-works/control-planes.md
      - docs/how-it-works/renewal.md
      - docs/how-it-works/restoring.md
      - docs/how-it-works/protected-control-planes.md
      - docs/how-it-works/programs.md
      - docs/how-it-works/events-and-sweep.md
      - events/README.md
  - Develop:
      - docs/local.md
      - docs/local-aws.md
      - docs/drills.md
      - CONTRIBUTING.md
      - docs/architecture.md
      - docs/testing.md
      - docs/mutation.md
