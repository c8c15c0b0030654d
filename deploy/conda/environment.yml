# The compiler and libraries for a build without root. See docs/install.md.
name: diloco
channels: [conda-forge, nodefaults]
dependencies:
  - gxx_linux-64=16
  - libgrpc=1.51  # Debian 12's version, which the tests run on.
  - sysroot_linux-64=2.28  # LibTorch needs this glibc.
  - cmake>=4.4
  - curl
  - git
  - ninja
  - nodejs  # Its npm fetches dygraphs.
  - pkg-config
  - python=3.11
  - pip
  - cli11
  - isa-l
  - libabseil
  - libcurl
  - libprotobuf
  - libsentencepiece
  - libutf8proc
  - nlohmann_json>=3.11
  - openssl=3
  - pcre2
  - prometheus-cpp
  - pugixml
  - yaml-cpp
  - zlib
  - zstd
