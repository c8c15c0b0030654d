# Writes the file in which source_path.h finds the checkout. The path is relative, so a copied or
# renamed checkout uses its own data.
file(REAL_PATH ${CMAKE_SOURCE_DIR} source_root)
file(REAL_PATH ${CMAKE_BINARY_DIR} build_root)
cmake_path(RELATIVE_PATH source_root BASE_DIRECTORY ${build_root})
file(CONFIGURE OUTPUT ${CMAKE_BINARY_DIR}/source-root.txt CONTENT "@source_root@\n" @ONLY)
