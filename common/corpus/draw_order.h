// Orders a run's pieces so that every beginning of the order is a fair sample
// of the corpus. Only the coordinator needs this order. Workers know a piece by
// its index in PiecesOf, whenever it is drawn.
//
// The pieces are drawn at even distances through the list of files, so that
// each stretch of files has its share at any time. A file that streams is drawn
// as often as its size asks, but must be read from its start. Its parts
// therefore come in a few visits, each three times as long as the one before. A
// file of 27 parts has the visits 0, 1-2, 3-8 and 9-26. Every visit
// decompresses the parts before it again, which adds at most half to the work
// of an epoch.
#ifndef COMMON_CORPUS_DRAW_ORDER_H_
#define COMMON_CORPUS_DRAW_ORDER_H_

#include <cstdint>
#include <vector>

#include "common/corpus/recipe.h"

namespace diloco {

// Returns the indices of `pieces` in the order of their sources, files and
// parts.
std::vector<uint32_t> InOrderOfFiles(const std::vector<TextPiece>& pieces);

// Sets `drawn_here` and `begins_visit` in `files`, which stand for `pieces`.
void OrderDraws(const TextRecipe& recipe, const std::vector<TextPiece>& pieces,
                std::vector<DataFile>& files);

// Estimates how many files the first `sequences` of a run come from.
uint64_t FilesTouched(const TextRecipe& recipe,
                      const std::vector<DataFile>& files, uint64_t sequences);

}  // namespace diloco

#endif  // COMMON_CORPUS_DRAW_ORDER_H_
