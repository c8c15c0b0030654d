# Builds the coordinator, the worker, the operator's command line and the tests.
# One directory is one static library; programs land in build/<preset>/bin.
cmake_minimum_required(VERSION 4.4)
include(common/choose_compiler.cmake)
# The programs, the packages and the wheel all take their version from this line.
project(diloco VERSION 0.10.0 LANGUAGES CXX)

option(DILOCO_BUILD_WORKER_TORCH "Build what links LibTorch: diloco-worker and its tests" ON)
option(DILOCO_BUILD_TESTS "Build the tests and benches" ON)
option(DILOCO_UNITY "Compile the files of a directory together: a quarter of the time" ON)
set(DILOCO_SANITIZE "" CACHE STRING "Sanitizers, as for -fsanitize= (presets asan and tsan set it)")
option(DILOCO_FUZZ "Build the fuzz targets, with clang (preset fuzz sets it)" OFF)
set(DILOCO_LIBTORCH "" CACHE PATH "An existing LibTorch; default: the one deploy/setup put into .deps")
include(common/compiler.cmake)

set(CMAKE_CXX_STANDARD 23)
set(CMAKE_CXX_STANDARD_REQUIRED ON)
set(CMAKE_CXX_EXTENSIONS OFF)
set(CMAKE_CXX_SCAN_FOR_MODULES OFF)
set(CMAKE_EXPORT_COMPILE_COMMANDS ON)
set(CMAKE_RUNTIME_OUTPUT_DIRECTORY ${CMAKE_BINARY_DIR}/bin)
if(NOT CMAKE_BUILD_TYPE)
  set(CMAKE_BUILD_TYPE Release)
endif()
set(CMAKE_UNITY_BUILD ${DILOCO_UNITY})
set(CMAKE_UNITY_BUILD_BATCH_SIZE 16)
# Most code runs once for a command or a message, and compiles much sooner at -O1. Code that
# touches every parameter, token or byte adds DILOCO_HOT or DILOCO_VECTORISE.
set(CMAKE_CXX_FLAGS_RELEASE "-O1 -g1")
set(CMAKE_CXX_FLAGS_DEBUG "-O0 -g")

include(common/ccache.cmake)
# Debian 13's mold cannot read the linker script with which GCC 16 adds libatomic.
set(mold -fuse-ld=mold -fno-link-libatomic)
include(CheckLinkerFlag)
check_linker_flag(CXX "${mold}" DILOCO_LINKS_WITH_MOLD)
if(DILOCO_LINKS_WITH_MOLD)
  add_link_options(${mold})
endif()

# The numeric code must give the same bits on every CPU: no contraction into FMA.
add_compile_options(-ffp-contract=off)
if(CMAKE_SYSTEM_PROCESSOR STREQUAL aarch64)
  # Parsers and hashes must treat bytes above 127 as they do on x86-64, where char is signed.
  add_compile_options(-fsigned-char)
endif()
# Programs too: they would hold their own copies of libstdc++'s streams, while
# the SentencePiece plug-in binds to libstdc++'s, which nobody then initialises.
add_compile_options(-fPIC)
# Some packages ask for it; precompiled headers need it everywhere or nowhere.
add_compile_options(-pthread)
# Debian's Abseil includes <ciso646>, which has a #warning.
add_compile_options(-Wno-cpp)
if(DILOCO_SANITIZE)
  # Instrumented code takes much longer to compile at -O2, or if it can continue after a report.
  add_compile_options(-O1 -fsanitize=${DILOCO_SANITIZE} -fno-sanitize-recover=all -fno-omit-frame-pointer)
  add_link_options(-fsanitize=${DILOCO_SANITIZE})
  if(CMAKE_CXX_COMPILER_ID STREQUAL GNU)
    # Cold code calls its address checks, which compiles sooner. Hot code has GCC's default.
    add_compile_options(--param=asan-instrumentation-with-call-threshold=0)
    set(DILOCO_HOT --param=asan-instrumentation-with-call-threshold=7000)
    set(DILOCO_VECTORISE ${DILOCO_HOT})
  endif()
else()
  set(DILOCO_HOT $<$<CONFIG:Release>:-O2>)
  # This is for loops that -O2 does not vectorise.
  set(DILOCO_VECTORISE $<$<NOT:$<CONFIG:Debug,None>>:-O3>)
endif()

find_package(Threads REQUIRED)
find_package(OpenSSL 3 REQUIRED COMPONENTS Crypto SSL)
find_package(absl REQUIRED)
find_package(Protobuf REQUIRED)
find_package(gRPC CONFIG REQUIRED)
if(TARGET re2::re2)
  # On Debian 13, gRPC passes on this Windows macro from RE2's pkg-config file.
  # GCC then rejects the precompiled headers, which were made without it.
  get_property(re2_options TARGET re2::re2 PROPERTY INTERFACE_COMPILE_OPTIONS)
  list(REMOVE_ITEM re2_options -DNOMINMAX)
  set_property(TARGET re2::re2 PROPERTY INTERFACE_COMPILE_OPTIONS ${re2_options})
endif()
# From 7.83 on, libcurl withholds credentials from a redirect to another port or scheme too.
find_package(CURL 7.83 REQUIRED)
find_package(yaml-cpp REQUIRED)
find_package(prometheus-cpp CONFIG REQUIRED)
find_package(nlohmann_json 3.11 REQUIRED)
find_package(pugixml 1.13 CONFIG REQUIRED)
find_package(PkgConfig REQUIRED)
pkg_check_modules(SENTENCEPIECE REQUIRED IMPORTED_TARGET sentencepiece)
pkg_check_modules(ISAL REQUIRED IMPORTED_TARGET libisal)
pkg_check_modules(PCRE2 REQUIRED IMPORTED_TARGET libpcre2-8)
pkg_check_modules(UTF8PROC REQUIRED IMPORTED_TARGET libutf8proc)
pkg_check_modules(ZSTD REQUIRED IMPORTED_TARGET libzstd)
find_package(ZLIB REQUIRED)

# What every target of ours is compiled with; third-party headers are SYSTEM. A warning stops no
# build, but fails tests/run --ci.
add_library(diloco_options INTERFACE)
target_compile_options(diloco_options INTERFACE -Wall -Wextra)
if(DILOCO_UNITY AND CMAKE_CXX_COMPILER_ID STREQUAL GNU)
  # Warns of anonymous namespaces in what it takes for headers.
  target_compile_options(diloco_options INTERFACE -Wno-subobject-linkage)
endif()
if(CMAKE_CXX_COMPILER_ID STREQUAL GNU)
  # GCC then collects no garbage until its heap has 768 MiB, which few units reach.
  add_compile_options(--param=ggc-min-heapsize=786432)
endif()
target_include_directories(diloco_options INTERFACE ${CMAKE_SOURCE_DIR})

# Half of a build's time would be the parsing of the same few headers. A target
# reuses one of these sets (common/precompiled) or, with torch, has its own.
foreach(set IN ITEMS base edge)
  add_library(precompiled_${set} OBJECT common/precompiled/${set}.cc)
  target_link_libraries(precompiled_${set} PRIVATE diloco_options)
  target_precompile_headers(precompiled_${set} PRIVATE common/precompiled/${set}.h)
endforeach()

# GCC needs the headers precompiled again for the higher levels of optimisation.
add_library(precompiled_hot OBJECT common/precompiled/base.cc)
target_link_libraries(precompiled_hot PRIVATE diloco_options)
target_compile_options(precompiled_hot PRIVATE ${DILOCO_HOT})
target_precompile_headers(precompiled_hot PRIVATE common/precompiled/base.h)

# Gives a target the precompiled headers base, edge or none, or hot with its optimisation.
function(diloco_precompiled name set)
  if(set STREQUAL hot)
    target_compile_options(${name} PRIVATE ${DILOCO_HOT})
  elseif(CMAKE_CXX_COMPILER_ID STREQUAL GNU)
    # At -O1, GCC takes the contents of a moved std::optional for uninitialised.
    target_compile_options(${name} PRIVATE -Wno-maybe-uninitialized)
  endif()
  if(NOT set STREQUAL none)
    target_precompile_headers(${name} REUSE_FROM precompiled_${set})
  endif()
endfunction()

# diloco_library(NAME [PUBLIC lib ...] [PRIVATE lib ...] [EXCLUDE main.cc ...]
# [PRECOMPILED edge|hot|none]): all .cc files of the calling directory as one static library.
function(diloco_library name)
  cmake_parse_arguments(ARG "" "PRECOMPILED" "PUBLIC;PRIVATE;EXCLUDE" ${ARGN})
  if(NOT ARG_PRECOMPILED)
    set(ARG_PRECOMPILED base)
  endif()
  file(GLOB sources CONFIGURE_DEPENDS ${CMAKE_CURRENT_SOURCE_DIR}/*.cc)
  foreach(excluded IN LISTS ARG_EXCLUDE)
    list(REMOVE_ITEM sources ${CMAKE_CURRENT_SOURCE_DIR}/${excluded})
  endforeach()
  if(NOT sources)
    add_library(${name} INTERFACE)
    target_link_libraries(${name} INTERFACE ${ARG_PUBLIC})
    return()
  endif()
  add_library(${name} STATIC ${sources})
  target_link_libraries(${name} PUBLIC ${ARG_PUBLIC} PRIVATE diloco_options ${ARG_PRIVATE})
  target_include_directories(${name} PUBLIC ${CMAKE_SOURCE_DIR})
  diloco_precompiled(${name} ${ARG_PRECOMPILED})
endfunction()

# diloco_program(NAME SOURCES a.cc ... LIBS lib ...)
function(diloco_program name)
  cmake_parse_arguments(ARG "" "" "SOURCES;LIBS" ${ARGN})
  add_executable(${name} ${ARG_SOURCES})
  target_link_libraries(${name} PRIVATE diloco_options ${ARG_LIBS})
  target_precompile_headers(${name} REUSE_FROM precompiled_base)
endfunction()

if(DILOCO_BUILD_TESTS)
  enable_testing()
endif()
add_subdirectory(proto)
add_subdirectory(common)
add_subdirectory(coordinator)
add_subdirectory(worker)
if(DILOCO_BUILD_TESTS)
  add_subdirectory(tests)
endif()
include(deploy/package/install.cmake)
