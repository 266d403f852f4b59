# Settings of the documentation site. `make docs` writes them to build/docs, with all pages of a folder for `folder/*`.
site_name: weave-net
docs_dir: pages
site_dir: html
# The pages can be read from a folder. Only the search needs a web server.
use_directory_urls: false

nav:
  - Start here:
      - Overview: index.md
      - glossary.md
      - from-weave-net.md
      - changelog.md
  - Concepts:
      - architecture.md
      - mesh.md
      - security.md
      - Services: [services/*]
  - Tasks:
      - install.md
      - The chart: chart.md
      - plain-host.md
      - upgrade.md
      - operations.md
      - host.md
      - address-range.md
      - network-policy.md
      - api.md
      - remote-clients.md
      - examples.md
      - contributing.md
  - Troubleshooting:
      - why.md
      - policy-mistake.md
      - flows.md
      - web.md
      - troubleshooting.md
  - Reference:
      - reference/command.md
      - reference/options.md
      - reference/metrics.md
      - reference/values.md
      - formats.md
      - conformance.md
      - gRPC interfaces: [reference/interfaces.md, reference/interfaces/*]
      - Defects of Weave Net's mesh: mesh-defects.md
      - Defects of Weave Net's addresses: address-defects.md
  - Decisions:
      - adr/README.md
      - adr/0*

theme:
  name: material
  # Fonts of the reader's machine: a page loads nothing from other sites.
  font: false
  features: [navigation.tabs, navigation.top, content.code.copy]
  palette:
    - media: "(prefers-color-scheme: light)"
      scheme: default
      toggle: {icon: material/weather-night, name: Dark}
    - media: "(prefers-color-scheme: dark)"
      scheme: slate
      toggle: {icon: material/weather-sunny, name: Light}
plugins: [search]
markdown_extensions:
  - pymdownx.superfences
  - toc: {permalink: true}

# With --strict each of these ends the build.
validation:
  omitted_files: warn
  absolute_links: warn
  unrecognized_links: warn
  anchors: warn
